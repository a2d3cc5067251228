"""The file formats and names of TLS as Java users have them, translated to what OpenSSL loads.

`pem` normalises PEM text, `keystores` and `jks` read PKCS12 and JKS stores, `cipher_suites` translates names, and
`distinguished_name` formats a certificate's subject. Listeners and clients both use them.
"""
