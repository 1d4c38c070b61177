"""Open transactions on ordered keys, with row locks. ``protocol`` has their requests."""
