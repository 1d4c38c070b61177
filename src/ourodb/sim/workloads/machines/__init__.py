"""The workload ``machines``: machines with several processes come and go, while clients use both kinds of keyspace.

workload    the clients, and the checks at the end
operator    loses, replaces, decommissions and removes machines, and cancels some of that
hosts       which processes form a machine, and where their replicas may be
"""
