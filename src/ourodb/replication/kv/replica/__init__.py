"""A range's side: its leader takes locks, writes commits and answers reads; the first range's keeps the time."""
