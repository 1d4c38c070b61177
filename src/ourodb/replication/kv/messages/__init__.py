"""What clients, the gateway and the replicas say to each other, and how keys and values lie in rows."""
