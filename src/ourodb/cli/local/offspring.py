"""A running node or supervisor of 0.1.0 or 0.2.0 starts its jobs and cores by this name."""

import sys

from ourodb.base.children import OURO, main

if __name__ == "__main__":
    sys.argv.insert(3, OURO)
    main()
