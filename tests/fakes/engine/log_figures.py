"""What must be equal in two partition logs that got the same batches in different ways."""


def log_figures(log):
    producers = log.producers
    return log.start_offset, log.high_watermark, log.end_offset, len(producers), producers.evicted, log.duplicates
