"""One node, put together from the packages below. The server and the simulator both run it.

Read ``node`` first, then ``member``. ``migrations`` opens what earlier releases have stored.
"""
