"""Workloads for any server that speaks PostgreSQL. ``web`` and ``tpcc`` are the two, and ``mix`` their interface."""
