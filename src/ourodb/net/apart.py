"""A running node of b5f00b0 starts ``server.net.worker_process`` by this name."""

from ourodb.net.worker_process import main

if __name__ == "__main__":
    main()
