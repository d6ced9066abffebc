/** A sample of `bun run verify fuzz`: what etcd's clients send. */
import { testTargets } from "../../fuzz/sample.ts";
import { hpack, http2, requests } from "../../fuzz/targets/etcd.ts";

testTargets([hpack, 300], [http2, 200], [requests, 300]);
