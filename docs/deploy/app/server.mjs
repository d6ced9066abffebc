// Counts visits. With DATA, it runs an embedded node in that folder, and with PEERS, that node is
// one of several. Otherwise, it connects to the cluster that RUSTY_BOAT_URL names.
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "rusty-boat";
import { open } from "rusty-boat/embedded";

const { DATA, PEERS, ID, ADVERTISE, SECRET_FILE, REPLACEMENT_FILE = "" } = process.env;

function memberOptions() {
  if (PEERS === undefined) return {};
  const common = { listen: "[::]:7101", advertise: ADVERTISE, secretFile: SECRET_FILE };
  if (!existsSync(REPLACEMENT_FILE)) return { ...common, id: Number(ID), peers: PEERS };
  // This instance has lost its volume, so it joins with a new ID.
  const { id, replaces } = JSON.parse(readFileSync(REPLACEMENT_FILE, "utf8"));
  return { ...common, id, replaces, join: PEERS.replaceAll(/\d+=/g, "") };
}

const boat = await (DATA === undefined ? connect() : open({ data: DATA, ...memberOptions() }));

// A member is ready only if its own node is. A client needs only a cluster that answers.
const checks =
  DATA === undefined ? { "/readyz": "serving" } : { "/readyz": "ready", "/livez": "alive" };

const server = createServer(async ({ url }, response) => {
  try {
    const { isOk, text } =
      url in checks
        ? await boat.health({ check: checks[url] })
        : { isOk: true, text: `visit ${await boat.increment("app/visits")}\n` };
    response.writeHead(isOk ? 200 : 503).end(text);
  } catch (error) {
    response.writeHead(503).end(`${error.message}\n`);
  }
}).listen(3000);

process.once("SIGTERM", () => server.close(() => boat.dispose()));
