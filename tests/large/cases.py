"""The registry of the large cluster's cases, which the `*_cases` modules fill."""

CASES = {}


def covers(*names):
    """Register a case for these Kafka APIs, such as "Metadata", or admin routes, such as "GET /metrics".

    The case gets the LargeBroker, and must send each of them inside `measuring`. All cases share the broker, so a case
    leaves its topics, groups, ACLs and users in place, and passes alone as well as after the others.
    """

    def register(case):
        CASES[case] = frozenset(names)
        return case

    return register
