"""What a running node of 0.2.0 looks for here once this release is installed: its worker process, and the web page."""
