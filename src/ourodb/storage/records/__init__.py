"""The bytes of ``keys``, of a ``record`` and of a ``mutation``, and the rules by which two records ``merge``."""
