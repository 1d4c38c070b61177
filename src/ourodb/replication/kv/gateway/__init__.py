"""The seat's side: it serves the clients, gives the moments, and sends reads, locks and commits to the ranges."""
