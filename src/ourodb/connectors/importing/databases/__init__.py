"""The databases that an import reads: their types, their rows and their logs."""
