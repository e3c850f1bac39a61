"""Prints the schemas of hcloud resources for main.go: extract.py DIRECTORY

DIRECTORY is the package pulumi_hcloud, which is generated from the schema of the Terraform provider. It has the same
names, types and required arguments, except that repeated blocks have plural names.
"""

import ast
import json
import re
import sys
from pathlib import Path


def fields(name, classes):
    constructor = next(item for item in classes[name].body if getattr(item, "name", "") == "__init__")
    result = {}
    for argument, default in zip(constructor.args.kwonlyargs, constructor.args.kw_defaults):
        annotation = ast.unparse(argument.annotation)
        is_list = "Sequence[" in annotation
        if nested := re.search(r"'(\w+Args)'", annotation):
            result[argument.arg.removesuffix("s" if is_list else "")] = {"Fields": fields(nested[1], classes)}
        else:
            kind = "map" if "Mapping[" in annotation else re.search(r"_builtins\.(\w+)", annotation)[1]
            result[argument.arg] = {"Type": kind.replace("float", "int"), "List": is_list, "Required": default is None}
    return result


def schemas(directory):
    items = (item for file in directory.glob("*.py") for item in ast.parse(file.read_text()).body)
    classes = {item.name: item for item in items if isinstance(item, ast.ClassDef)}
    yield "hcloud_provider", fields("ProviderArgs", classes)
    for name in classes:
        if f"_{name}State" in classes:
            state = {"id": {"Type": "str"}, **fields(f"_{name}State", classes)}
            read_only = {key: {**field, "ReadOnly": True} for key, field in state.items()}
            yield "hcloud" + re.sub("(?=[A-Z])", "_", name).lower(), read_only | fields(f"{name}Args", classes)


json.dump(dict(schemas(Path(sys.argv[1]))), sys.stdout)
