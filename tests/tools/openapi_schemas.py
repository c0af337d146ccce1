"""Generates the load balancer's schemas in openapi.json from `lb.status.model`.

Run ``python -m tests.tools.openapi_schemas`` after a change to those types. The generated schemas come
last in the file, from `FIRST` on. The rest of the file is written by hand.
"""

import json
from typing import Any

import msgspec

from lb.status.model import BalancerStatus
from tests.support.paths import ROOT

FILE = ROOT / "gossip/agent/http/openapi.json"
FIRST = "Balancer"
REFERENCE = "#/components/schemas/"
RELEASED_NAMES = {"BalancerStatus": FIRST, "CertificateReport": "Certificates", "Expiry": "Certificate"}


def generated_file() -> str:
    """Return openapi.json as it must be."""
    _, components = msgspec.json.schema_components([BalancerStatus], ref_template=REFERENCE + "{name}")
    by_hand, _, _ = FILE.read_text().partition(f'      "{FIRST}": {{\n')
    schemas = ",\n".join(_schema_text(name, schema) for name, schema in components.items())
    for name in components:
        schemas = schemas.replace(f'"{REFERENCE}{name}"', f'"{REFERENCE}{_schema_name(name)}"')
    return by_hand + schemas + "\n    }\n  }\n}\n"


def _schema_name(type_name: str) -> str:
    return RELEASED_NAMES.get(type_name, type_name.removesuffix("Row"))


def _schema_text(type_name: str, schema: dict[str, Any]) -> str:
    """Return one schema, with a line for each property."""
    start = f'      "{_schema_name(type_name)}": '
    if "enum" in schema:
        return start + json.dumps({"enum": schema["enum"]})
    properties = []
    for name, each in schema["properties"].items():
        each.pop("default", None)  # only for reading older versions
        properties.append(f'          "{name}": {json.dumps(each)}')
    lines = [
        start + "{",
        '        "type": "object",',
        f'        "description": {json.dumps(schema["description"])},',
        '        "additionalProperties": false,',
        f'        "required": {json.dumps(schema["required"])},',
        '        "properties": {',
        ",\n".join(properties),
        "        }",
        "      }",
    ]
    return "\n".join(lines)


if __name__ == "__main__":
    FILE.write_text(generated_file())
