"""``ouro bench``: a load generator for any server that speaks CQL. The package ``postgres`` has PostgreSQL's workloads.

What runs where::

    parent    options -> schema -> phases -> merged histograms -> report        run, report
    process   its connections, its share of the rate and of the keys            generator
    ------    one for each core that the load needs; they talk to the parent through pipes

A run has up to three *phases*: preload (writes every key once), warm-up (not counted) and measurement. The parent sends
each phase to all processes, with its start time, and gets their counts back once a second.

How latency is measured
-----------------------
At a fixed rate (``--rate``) every request has a scheduled time, whatever the server does, and its latency counts from
then. So a server that stalls for a second delays every request scheduled in that second, and the histogram shows them
all (Tene, "How NOT to measure latency"). At full speed a request is due when the previous response on its stream
arrives, so a stall holds back the very requests that would have measured it. The report corrects this coordinated
omission as HdrHistogram does: a latency of L on a stream that usually takes E also stands for the omitted requests,
with L - E, L - 2E, ... It has both the corrected and the measured latencies, and labels them.

The hot loop is one epoll over non-blocking sockets. The responses of one ``recv`` are replaced by as many new requests
in one ``send``. A request costs one ``pack``, one slice of a pool of random bytes, and one join.
"""
