"""A range's side: its leader takes locks and writes commits, and any of its replicas answers reads."""
