"""Removes expired and deleted data in the background: ``purge`` follows the index in ``expiry``."""
