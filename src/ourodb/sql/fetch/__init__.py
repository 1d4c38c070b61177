"""Reads the rows that a query needs from the cluster, and turns them into Arrow's columns."""
