/** The programs that `bun run measure everyday` runs on each runtime, using the packed library. */

/**
 * The client program. Its arguments are the system's name, the node addresses and the secret file.
 * It reads one request per line and prints one line in response:
 *
 * - "warm" performs 300 writes.
 * - "leader" prints the leader's ID.
 * - `{ pid, signal, survivor }` sends the signal, writes for one second, and prints the longest gap
 *   between two acknowledged writes.
 *
 * With etcd, it writes to a surviving node and times out each attempt after 50 ms, which is the
 * best case for an etcd client.
 */
const writer = `
  import { createInterface } from "node:readline";
  import { setTimeout as sleep } from "node:timers/promises";
  const [system, nodes, secretFile] = process.argv.slice(2);

  async function rustyBoat() {
    const boat = await (await import("rusty-boat")).connect({ nodes, secretFile });
    return { leader: async () => (await boat.status()).leader, put: () => boat.put("k", "v", { timeoutMs: 20_000 }) };
  }

  function etcd() {
    const post = async (id, path, body, ms) => {
      const request = { method: "POST", body: JSON.stringify(body), signal: AbortSignal.timeout(ms) };
      const response = await fetch(\`http://\${nodes.split(",")[id - 1]}/v3/\${path}\`, request);
      if (!response.ok) throw new Error(await response.text());
      return response.json();
    };
    return {
      async leader() {
        for (const id of [1, 2, 3]) {
          const { header, leader } = await post(id, "maintenance/status", {}, 5000);
          if (header.member_id === leader) return id;
        }
      },
      async put(id = 1) {
        for (const end = Date.now() + 20_000; Date.now() < end; await sleep(5))
          if (await post(id, "kv/put", { key: "aw==", value: "dg==" }, 50).catch(() => null)) return;
        throw new Error("etcd accepts no write");
      },
    };
  }

  const { leader, put } = system === "etcd" ? etcd() : await rustyBoat();
  async function answer(request) {
    for (let count = request === "warm" ? 300 : 1; count > 0; count--) await put();
    if (typeof request === "string") return leader();
    let [longest, last] = [0, performance.now()];
    process.kill(request.pid, request.signal);
    for (const end = last + 1000; last < end; last = performance.now()) {
      await put(request.survivor);
      longest = Math.max(longest, performance.now() - last);
    }
    return longest;
  }
  for await (const line of createInterface(process.stdin)) console.log(await answer(JSON.parse(line)));
  process.exit(0);`;

const waiting = `console.log("ready"); process.stdin.on("end", () => process.exit(0)).resume();`;

export const programs = {
  "writer.mjs": writer,
  "bare.mjs": waiting,
  "embedded.mjs": `
    const { open } = await import("rusty-boat/embedded");
    const boat = await open({ data: \`state-\${process.pid}\` });
    for (let count = 0; count < 300; count++) await boat.put("k", "v");
    ${waiting}`,
};
