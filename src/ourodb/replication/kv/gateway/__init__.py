"""The seat's side: it serves the clients' sessions, gives the moments, and sends reads, locks and commits to the ranges."""
