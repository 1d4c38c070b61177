"""A running node of d9f7fa16 starts ``postgres.watchdog`` by this name, and is told to restart."""

from ourodb.postgres.watchdog import main

__all__ = ["main"]
