"""Prints the requests that Schemathesis generates for the shop, each as a line of JSON with its operation.

python3 generate.py positive|negative EXAMPLES SEED
"""

import json
import sys
from pathlib import Path

import hypothesis
import hypothesis.configuration
import requests
import schemathesis
import shop


def show(case: schemathesis.Case) -> None:
    sent = requests.Request(**case.as_transport_kwargs(base_url="http://shop.test")).prepare()
    body = sent.body.decode("latin1") if isinstance(sent.body, bytes) else sent.body
    headers = [(name.lower(), value) for name, value in sent.headers.items() if name.lower() != "content-length"]
    print(json.dumps([case.operation.label, {"method": sent.method, "target": sent.path_url, "headers": headers, "body": body}]))


def main(mode: str, examples: str, seed: str) -> None:
    hypothesis.configuration.set_hypothesis_home_dir(Path.home() / f"hypothesis-{mode}")
    settings = hypothesis.settings(
        max_examples=int(examples), database=None, deadline=None, suppress_health_check=hypothesis.HealthCheck
    )
    for operation in schemathesis.openapi.from_dict(shop.app.openapi()).get_all_operations():
        cases = operation.ok().as_strategy(generation_mode=schemathesis.GenerationMode(mode))
        hypothesis.seed(int(seed))(settings(hypothesis.given(cases)(show)))()


if __name__ == "__main__":
    main(*sys.argv[1:])
