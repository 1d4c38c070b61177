"""One node, put together from the packages below. The server and the simulator both run it.

Read ``node`` first, then ``member``. ``compat`` has what only older releases need.
"""
