"""One replica of an MCP server that keeps its sessions in memory. Its only argument is its port."""

import sys

import uvicorn
from mcp.server.mcpserver import MCPServer

PORT = int(sys.argv[1])
server = MCPServer("replica")


@server.tool()
def replica() -> int:
    """Returns the port of this replica."""
    return PORT


uvicorn.run(server.streamable_http_app(host="0.0.0.0"), host="127.0.0.1", port=PORT, log_level="warning")
