"""Declares the settings of automatic certificates. Each is the type of a field of `LbConfig`."""

from typing import Annotated

from gossip.settings.setting import Setting
from lb.certificates.automatic.settings import (
    parse_directory_url,
    parse_eab_key,
    parse_eab_key_file,
    parse_eab_kid,
    parse_email,
)

Email = Annotated[
    str,
    Setting(
        "Order a certificate for each routed host name, and accept the certificate authority's terms.",
        "--acme-email",
        "ADDRESS",
        default="off",
        is_live=True,
        parse=parse_email,
    ),
]
Directory = Annotated[
    str,
    Setting(
        "ACME directory of the certificate authority.",
        "--acme-directory",
        "URL",
        default="Let's Encrypt",
        is_live=True,
        parse=parse_directory_url,
    ),
]
CaFile = Annotated[
    str,
    Setting(
        "PEM file with the roots that verify `acme_directory`.",
        "--acme-ca-file",
        "FILE",
        default="the public roots",
        is_live=True,
    ),
]
EabKid = Annotated[
    str,
    Setting(
        "Key ID of the external account binding, which some certificate authorities require.",
        "--acme-eab-kid",
        "ID",
        is_live=True,
        refine=parse_eab_kid,
    ),
]
EabKeyFile = Annotated[
    str,
    Setting(
        "File with the HMAC key of the external account binding.",
        "--acme-eab-key-file",
        "FILE",
        is_live=True,
        refine=parse_eab_key_file,
    ),
]
EabKey = Annotated[
    str,
    Setting(
        "The HMAC key itself, instead of `acme_eab_key_file`.",
        is_secret=True,
        is_live=True,
        refine=parse_eab_key,
    ),
]
