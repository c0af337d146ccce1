"""Finds or orders TLS certificates, and prepares them for HAProxy.

`service` owns the certificates. Other packages pass it `settings`, and read the value in `published`.
`selection` says which certificate is served for a name.
"""
