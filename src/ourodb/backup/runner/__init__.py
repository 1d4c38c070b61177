"""Takes a backup from outside the nodes: in the operator's command, or in a job of the node that runs the schedule.

The ``runner`` asks a node for a cut, has each copy uploaded (``uploads``, ``upload_job``), and writes the manifest.
``probes`` tries the target of a new schedule.
"""
