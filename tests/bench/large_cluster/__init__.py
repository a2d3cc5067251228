"""The load of the rows in `bench.rows.large_cluster`: thousands of topics, and the tools that ask about all of them."""
