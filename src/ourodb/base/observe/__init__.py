"""A node's logging (``log``) and its request counters and latency histograms (``metrics``)."""
