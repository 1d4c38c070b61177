"""What only stores, programs and nodes of older releases need: one module or package a release."""
