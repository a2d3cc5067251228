"""Plans the number of brokers and the draining of brokers that leave.

`autoscaler` chooses the number from the figures that `utilisation` computes. `drain` moves partitions off brokers that
are scaled away or whose host shuts down.
"""
