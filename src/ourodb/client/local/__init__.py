"""Rings on this machine, one process per node, for ``ouro up``, ``ouro serve --cores`` and ``ourodb.testing``.

``layout`` plans the nodes and saves the plan in the ring's folder, ``ring`` starts and stops their processes
(``process``), and ``agreement`` tells when the ring is up. ``residents`` and ``numbers`` find a folder's
nodes for commands; ``authority`` makes their certificates.
"""
