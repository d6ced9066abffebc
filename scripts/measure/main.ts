/** `bun run measure`: runs the measurements that the documentation's numbers come from. */
import { runSubcommand } from "../shared/command-line.ts";

await runSubcommand({
  name: "measure",
  folder: import.meta.dir,
  subcommands: {
    bench: "throughput and latency, in turns with etcd, Valkey or another build",
    everyday: "the cost of an idle node, and the gap in writes when the leader fails, beside etcd",
    network: "snapshots and large values on links with delay, loss or a bottleneck",
    pipeline: "CPU time of a put without the operating system",
    "warm-up": "processor time of the first puts of new nodes, in turns with warm nodes",
    footprint: "memory, files, start time, and the gap after a leader fails",
    soak: "whether the heaps of clients and nodes level off under a mixed load beside a full cache",
    startup: "the start of a small store after few and after many jobs, beside a new store",
    restart: "the time to restart and the slowest writes of a large store, beside Valkey and etcd",
    neighbors: "what one busy application does to the small calls and the lock of another",
    "app-cost": "the CPU time that a call costs the application, beside ioredis and BullMQ",
    "cache-messages": "a full cache, and publish and subscribe, beside Valkey",
    "kept-messages": "publishing with `keepMs`, replaying and resuming, beside Valkey's streams",
    bursts: "what a burst of calls does to the application that makes it, beside Valkey",
    restore: "a restore in turns with the import of release 0.1.0, and the memory of an export",
    "backup-age": "the CPU time, requests and memory of a backup after a week and after years",
    "backup-memory": "the memory of a backup under heavy writes, with and without temporary space",
    transact: "transactions on one key, with one caller and with many",
    queue: "completed jobs per second, in turns with BullMQ on Valkey or with a release",
    coalesce: "the cost of a coalescing `add`, interleaved with a plain one",
    embedded: "calls of an embedded node beside SQLite, the time of `open`, and its memory",
    "figure-16": "time without a leader, as in figure 16 of the Raft paper",
  },
});
