// The application of orders.py for Node.js. Its argument is the port.

import fs from "node:fs";
import http from "node:http";

const orders = fs.openSync(process.env.ORDERS, "a");
const WORK_MS = 10;

const server = http.createServer(async (request, response) => {
  const body = (await request.toArray()).join("");
  if (request.method === "POST") fs.writeSync(orders, `${body}\n`);
  else if (fs.existsSync(process.env.DRAINING)) response.statusCode = 503;
  setTimeout(() => {
    // Otherwise a busy connection would keep the process alive.
    if (!server.listening) response.setHeader("connection", "close");
    response.end(body);
  }, WORK_MS);
});
server.listen(Number(process.argv[2]), "127.0.0.1");
process.on("SIGTERM", () => server.close());
