"""``ouro backup``: backups of the whole cluster.

``commands`` reads the command line, and ``reports`` prints. The ``backup.runner.runner`` takes one backup: it asks a
node for a cut (``backup.runner.cluster``), has each copy uploaded (``backup.runner.uploads``,
``backup.runner.upload_job``), and writes the manifest. ``schedule`` lets the cluster do so by itself.
"""
