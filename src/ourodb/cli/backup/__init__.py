"""``ouro backup``: ``commands`` reads the command line, and ``reports`` prints. ``ourodb.backup`` does the work."""
