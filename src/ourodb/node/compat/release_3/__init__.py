"""What only stores and nodes of release c15e8f42 need."""
