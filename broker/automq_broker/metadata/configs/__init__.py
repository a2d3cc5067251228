"""The definitions and validation of Kafka's topic configs (`topic`), table configs (`table`) and group configs (`group`)."""
