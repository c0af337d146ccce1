"""Orders and renews a certificate for each routed host name, from an ACME certificate authority.

`scheduler` decides when, `storage` keeps the results, and `orders` runs one `client` process for each order.
"""
