"""Observes a cluster's Secrets: when its CA and certificate need renewal (`certificates`), the certificate
between brokers (`internal_certificate`), and secret rotation (`rotation`).
"""
