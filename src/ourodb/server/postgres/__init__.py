"""What a running node of 0.3.0 looks for here once this release is installed. The code is in ``ourodb.postgres``."""
