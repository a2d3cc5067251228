"""The only place that joins rooms: builds adapters, engine, handlers, server and admin page, runs them, and takes them down."""
