// Counts visits. With DATA, it runs an embedded node in that folder. Otherwise, it connects to the
// cluster that RUSTY_BOAT_URL names.
import { createServer } from "node:http";
import { connect } from "rusty-boat";
import { open } from "rusty-boat/embedded";

const data = process.env.DATA;
const boat = await (data === undefined ? connect() : open({ data }));

const server = createServer(async (_request, response) => {
  try {
    response.end(`visit ${await boat.increment("app/visits")}\n`);
  } catch (error) {
    response.writeHead(503).end(`${error.message}\n`);
  }
}).listen(3000);

process.once("SIGTERM", () => server.close(() => boat.dispose()));
