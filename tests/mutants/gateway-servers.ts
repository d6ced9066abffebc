/** Seeded bugs of gRPC, of the orderly stop of a gateway, and of its certificates. */
import type { Mutant } from "./mutant.ts";

export const gatewayServerMutants: readonly Mutant[] = [
  {
    name: "grpc-expired-call-executed",
    why: "A put whose deadline has passed is applied.",
    file: "gateway/etcd/grpc/grpc.ts",
    before: "checkDeadline(writer);",
    after: "void checkDeadline;",
  },
  {
    name: "grpc-gzip-unbounded",
    why: "A small compressed message takes any amount of memory.",
    file: "gateway/etcd/grpc/grpc.ts",
    before: "{ maxOutputLength: messageBytesMax }",
    after: "{}",
  },
  {
    name: "grpc-later-deadline-forgotten",
    why: "After one deadline has passed, the later ones have no timer.",
    file: "gateway/etcd/calls.ts",
    before: "if (next !== noDeadline) this.#scheduleSearch(next);",
    after: "",
  },
  {
    name: "goaway-refuses-calls-on-their-way",
    why: "The first GOAWAY excludes calls that the client has sent already.",
    file: "gateway/etcd/grpc/http2.ts",
    before: 'this.#writeGoAway(windowMax, errors.none, "");',
    after: 'this.#writeGoAway(this.#lastStream, errors.none, "");',
  },
  {
    name: "goaway-executes-excluded-call",
    why: "A call that the client repeats elsewhere is begun here, too.",
    file: "gateway/etcd/grpc/http2.ts",
    before: "this.#lastServedStream = this.#lastStream;",
    after: "",
  },
  {
    name: "stop-answers-lock-before-its-key-is-deleted",
    why: "A gateway that stops deletes the key of the client's next attempt to get a lock.",
    file: "gateway/etcd/calls.ts",
    before: 'if (isQueued(open)) call.cancel(etcdError("stopped"));',
    after: 'if (isQueued(open)) this.abort(open, etcdError("stopped"));',
  },
  {
    name: "certificate-changed-files-unchecked",
    why: "A gateway uses a new key with the old certificate.",
    file: "gateway/certificates.ts",
    before: "check(next, this.#files);",
    after: "",
  },
];
