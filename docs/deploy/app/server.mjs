// Counts visits. With DATA, it runs an embedded node in that folder, and with PEERS, that node is
// one of several. Otherwise, it connects to the cluster that RUSTY_BOAT_URL names.
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { connect } from "rusty-boat";
import { open } from "rusty-boat/embedded";

const { DATA, PEERS, ID, ADVERTISE, SECRET_FILE, REPLACEMENT_FILE = "" } = process.env;

function memberOptions() {
  if (PEERS === undefined) return {};
  // With `repair`, a node whose journal is damaged fetches the lost entries from the other nodes.
  const common = { listen: "[::]:7101", advertise: ADVERTISE, secretFile: SECRET_FILE, repair: true };
  if (!existsSync(REPLACEMENT_FILE)) return { ...common, id: Number(ID), peers: PEERS };
  // This instance has lost its volume, so it joins with a new ID.
  const { id, replaces } = JSON.parse(readFileSync(REPLACEMENT_FILE, "utf8"));
  return { ...common, id, replaces, join: PEERS.replaceAll(/\d+=/g, "") };
}

const boat = await (DATA === undefined ? connect() : open({ data: DATA, ...memberOptions() }));

// A member is ready only if its own node is. A client needs only a cluster that answers.
const checks =
  DATA === undefined ? { "/readyz": "serving" } : { "/readyz": "ready", "/livez": "alive" };

async function route(url) {
  if (url in checks) return await boat.health({ check: checks[url] });
  return { isOk: true, text: `visit ${await boat.increment("app/visits")}\n` };
}

const server = createServer(async ({ url }, response) => {
  const { isOk, text } = await route(url).catch((error) => ({ text: `${error.message}\n` }));
  // During a shutdown, a keep-alive connection would otherwise keep the server open.
  if (!server.listening) response.setHeader("connection", "close");
  response.writeHead(isOk ? 200 : 503).end(text);
}).listen(3000);

// The other instances may start much later. Calls that must succeed at startup, such as `repeat`,
// belong after this wait. The server is already listening, so it answers the probes meanwhile.
boat.health({ check: "serving", timeoutMs: Infinity }).then(({ isOk }) => {
  if (isOk) console.log("the cluster is serving");
});

await once(process, "SIGTERM");

// First finish the open requests, because they still need the client.
setTimeout(() => server.closeAllConnections(), 5000).unref();
await new Promise((resolve) => server.close(resolve));
await boat.dispose();
