"""What clients, the gateway and the replicas say to each other."""
