"""The OpenAPI descriptions that plans name, by their paths among the documents."""

ORDER = {"type": "object", "required": ["order"], "properties": {"order": {"type": "string"}}}
ADD_ORDER = {"operationId": "addOrder", "requestBody": {"content": {"application/json": {"schema": ORDER}}}}
MARKER = {"name": "marker", "in": "path", "required": True, "schema": {"type": "string"}}

DESCRIPTIONS = {
    "apis/orders.json": {
        "openapi": "3.1.0",
        "info": {"title": "Orders", "version": "1"},
        "paths": {"/orders/{marker}": {"parameters": [MARKER], "post": ADD_ORDER}},
    },
    "apis/partners.json": {
        "openapi": "3.1.0",
        "info": {"title": "Partners", "version": "1"},
        "paths": {"/{marker}": {"parameters": [MARKER], "get": {"operationId": "getPartner"}}},
    },
}
