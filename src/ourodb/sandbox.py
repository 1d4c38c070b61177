"""A running node of 0.2.0 starts ``server.sandbox`` by this name."""

from ourodb.server.sandbox.calls import main

if __name__ == "__main__":
    # b5f00b0 would take a keepalive for the answer, and that answer for the next one.
    main(sends_keepalives=False)
