"""What only nodes of release b5f00b0 need. It can go once no ring has to run with them."""
