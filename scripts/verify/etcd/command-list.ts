/**
 * The `etcdctl` command lines used to compare rusty-boat with etcd. They run in order, in a shell
 * that provides:
 *
 * - `REV`: the current revision.
 * - `LEASE1`, `LEASE2` and so on: the leases granted so far.
 * - `MEMBER`: the leader's ID.
 * - `ENDPOINTS`: the server's address.
 * - `post`: a command that sends a request to the JSON API.
 */

export type CommandLine = {
  readonly line: string;
  /** If set, the command is stopped as soon as its output contains this text. */
  readonly until?: string;
  /** The signal that stops the command. The default is SIGTERM, which lets it release a lock. */
  readonly signal?: "SIGKILL";
  /**
   * Why the output is expected to differ from etcd's, as documented in docs/reference/etcd-api.md.
   */
  readonly differs?: string;
};

/** Splits text into one command per line, skipping blank lines. */
const lines = (text: string): readonly CommandLine[] =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "")
    .map((line) => ({ line }));

/**
 * Returns an `etcdctl watch` command that runs until its output contains `until`. After SIGTERM,
 * `etcdctl` would sometimes have time to report that the command it ran for an event was stopped.
 */
const watch = (words: string, until: string): CommandLine => ({
  line: `etcdctl watch ${words}`,
  until,
  signal: "SIGKILL",
});

/**
 * Returns an `etcdctl txn` command with the given comparisons, success branch and failure branch.
 */
const txn = (compares: string, success: string, failure: string): CommandLine => {
  const input = [compares, success, failure].map((part) => (part === "" ? "\n" : `${part}\n\n`));
  return { line: `etcdctl txn <<'END'\n${input.join("")}END` };
};

const puts = lines(String.raw`
  etcdctl get missing
  etcdctl get --prefix ""
  etcdctl put a 1
  etcdctl put a 2
  etcdctl put a 3 --prev-kv
  etcdctl put b ""
  etcdctl put new 1 --prev-kv
  etcdctl put "" 1
  etcdctl put
  etcdctl put a --ignore-value
  etcdctl put none --ignore-value
  etcdctl put a 4 --ignore-lease
  etcdctl put none 1 --ignore-lease
  etcdctl put a 5 --lease=123
  etcdctl put a 5 --lease=xyz
  echo from stdin | etcdctl put c
  etcdctl put -- -d -1
  etcdctl put "key with spaces" "value with 'quotes' and ünïcödé"
  printf 'binary \000 \377 \n value' | etcdctl put binary
  etcdctl put "$(printf 'line\nbreak')" 1
  etcdctl put zz/1 1
  etcdctl put zz/2 2
  etcdctl put zz/3 3
  etcdctl put zz 0
  etcdctl put zz0 after
  head -c 100000 /dev/zero | tr '\0' x | etcdctl put large
  head -c 2000000 /dev/zero | tr '\0' x | etcdctl put "too large"
`);

const gets = lines(`
  etcdctl get a
  etcdctl get a --hex
  etcdctl get a -w fields
  etcdctl get a -w protobuf | tail -c 5
  etcdctl get a -w table
  etcdctl get a --consistency=s
  etcdctl get a --consistency=x
  etcdctl get b
  etcdctl get -- -d
  etcdctl get "key with spaces"
  etcdctl get binary
  etcdctl get --prefix line
  etcdctl get large -w simple | wc -c
  etcdctl get "too large"
  etcdctl get ""
  etcdctl get
  etcdctl get --prefix zz
  etcdctl get --prefix zz/
  etcdctl get --prefix "" --keys-only
  etcdctl get --from-key "" --keys-only
  etcdctl get --from-key "key" --keys-only
  etcdctl get --from-key zz/2
  etcdctl get --prefix --from-key zz
  etcdctl get zz/1 zz/3
  etcdctl get zz/3 zz/1
  etcdctl get zz/1 zz/1
  etcdctl get zz/ zz0 --limit=2
  etcdctl get --prefix zz --limit=1 -w fields
  etcdctl get --prefix zz --limit=-1
  etcdctl get --prefix zz --count-only -w fields
  etcdctl get --prefix zz --count-only --limit=1 -w fields
  etcdctl get --prefix zz --count-only
  etcdctl get --prefix zz --print-value-only
  etcdctl get --prefix "" --sort-by=create --order=descend --keys-only
  etcdctl get --prefix "" --sort-by=modify --keys-only
  etcdctl get --prefix zz --sort-by=version --order=descend --limit=2 --keys-only
  etcdctl get --prefix zz --sort-by=value --order=descend
  etcdctl get --prefix zz --sort-by=key --order=descend --limit=2 -w fields
  etcdctl get --prefix zz --order=sideways
  etcdctl get --prefix zz --sort-by=size
  etcdctl get --prefix "" --min-create-rev=5 --max-create-rev=12 --keys-only
  etcdctl get --prefix "" --min-mod-rev=5 --keys-only -w fields
  etcdctl get --prefix "" --max-mod-rev=5 --limit=1 -w fields
  etcdctl get --prefix "" --min-mod-rev=9 --max-mod-rev=5
  etcdctl get a --rev=2
  etcdctl get a --rev=3
  etcdctl get a --rev=1
  etcdctl get --prefix zz --rev=$((REV - 3)) -w fields
  etcdctl get a --rev=$((REV + 1))
  etcdctl get a --rev=-1
  etcdctl get --prefix zz --stream
  etcdctl get --prefix zz --stream --limit=2 -w fields
  etcdctl get --prefix zz --stream --order=descend
`);

const deletes = lines(`
  etcdctl del missing
  etcdctl del new
  etcdctl del new
  etcdctl del b --prev-kv
  etcdctl del ""
  etcdctl del
  etcdctl del zz/1 zz/3 --range --prev-kv
  etcdctl del zz/3 zz/1 --range
  etcdctl get --prefix zz
  etcdctl del --prefix zz/
  etcdctl get --prefix zz
  etcdctl get --prefix zz --rev=$((REV - 1))
  etcdctl del --from-key zz --prev-kv
  etcdctl del --prefix --from-key zz
  etcdctl put new again
  etcdctl get new -w fields
  etcdctl del large
`);

const transactions: readonly CommandLine[] = [
  ...lines("etcdctl put t 1"),
  txn("", "get t", ""),
  txn(`value("t") = "1"`, "put t 2", "get t"),
  txn(`value("t") = "1"`, "put t 3", "get t"),
  txn(`version("t") > "1"\nmod("t") > "0"`, "put t 4\nget t\nget --prefix t", "get missing"),
  txn(`create("t") = "0"`, "put t 5", "del t\nget t"),
  txn(`create("t") = "0"`, "put t 6\nput u 6\nput v 6", "get t"),
  txn(`version("missing") = "0"`, "del --prefix u\nput w 1\nget --prefix --keys-only u", ""),
  txn("", "put t 7 --prev-kv", ""),
  txn(`value("missing") = ""`, "get t", "get missing"),
  txn(`value("missing") != "x"`, "get t", "get missing"),
  txn(`version("t") < "0"`, "get t", ""),
  txn(`mod("t") != "0"`, "", ""),
  ...["=", "!=", "<", ">"].flatMap((relation) =>
    ["-1", "9223372036854775807"].map((number) => txn(`mod("t") ${relation} "${number}"`, "", "")),
  ),
  txn("", "", ""),
  txn("", "put t 8\nput t 9", ""),
  txn("", "", "put t 8\nput t 9"),
  txn("", "put t 8\ndel t", ""),
  txn("", "del t\nput t 8", ""),
  txn("", "put t 8\ndel --prefix t", ""),
  txn("", "put t 8\nget t\nput v 9\nget v", ""),
  txn("", "del v\ndel --prefix v\ndel v", ""),
  txn("", "del v", ""),
  txn("", "put none 1 --ignore-value", ""),
  txn("", "put x 1\nput none --ignore-value", ""),
  txn("", "put x 1 --lease=123", ""),
  txn("", "put x 1\nget t --rev=999999", ""),
  txn("", `put "" 1`, ""),
  txn("", 'put "quoted key" "quoted value"\nget "quoted key"', ""),
  txn("", 'put "\\x00" 1\nput "t\\x00" 2\nget t "\\x00"\nget "\\x00"', ""),
  txn("", 'del "\\x00"\ndel "t\\x00"', ""),
  txn(`size("t") = "1"`, "get t", ""),
  txn(`value("t" = "1"`, "get t", ""),
  txn("", "fly t", ""),
  ...lines(`
    seq 129 | sed 's/.*/put many& 1/; 1s/^/\\n/; $s/$/\\n\\n/' | etcdctl txn
    seq 128 | sed 's/.*/put many& 1/; 1s/^/\\n/; $s/$/\\n\\n/' | etcdctl txn -w simple | sort | uniq -c
    etcdctl get --prefix many --count-only -w fields
    etcdctl del --prefix many
    etcdctl get x
  `),
];

/**
 * The third and fourth leases get the minimum TTL of 2 s, and would expire at different times on
 * the two servers. They are revoked before any leases are counted, unless they have already expired.
 */
const leases: readonly CommandLine[] = [
  ...lines(`
    etcdctl lease list
    etcdctl lease grant 100
    etcdctl lease grant 200
    etcdctl lease grant 0
    etcdctl lease grant -- -1
    etcdctl lease grant 9999999999
    etcdctl lease grant x
    etcdctl lease grant
    (etcdctl lease revoke $LEASE3; etcdctl lease revoke $LEASE4) >/dev/null 2>&1 || true
    etcdctl lease list -w simple | head -1
    etcdctl put leased/1 1 --lease=$LEASE1
    etcdctl put leased/2 2 --lease=$LEASE1
    etcdctl put leased/3 3 --lease=$LEASE2
    etcdctl get --prefix leased/ -w fields
    etcdctl lease timetolive $LEASE1
    etcdctl lease timetolive $LEASE1 --keys -w simple | tr '[] ' '\\n' | sort
    etcdctl lease timetolive 123
    etcdctl lease timetolive 123 --keys
    etcdctl lease keep-alive --once $LEASE1
    etcdctl lease keep-alive --once 123
    etcdctl put leased/1 1 --ignore-lease
    etcdctl put leased/2 2
    etcdctl put leased/3 --ignore-value
    etcdctl lease timetolive $LEASE1 --keys
    etcdctl lease timetolive $LEASE2 --keys
    etcdctl put leased/3 3 --lease=$LEASE1
    etcdctl lease timetolive $LEASE2 --keys
    etcdctl lease revoke $LEASE1
    etcdctl get --prefix leased/
    etcdctl lease revoke $LEASE1
    etcdctl lease revoke xyz
    etcdctl put leased/1 1 --lease=$LEASE1
    etcdctl put leased/1 1 --lease=$LEASE2
    etcdctl put leased/2 2 --lease=$LEASE2
  `),
  {
    line: "etcdctl watch --prefix leased/ --rev=$((REV + 1)) & etcdctl lease revoke $LEASE2 >/dev/null; wait",
    until: "leased/2",
  },
];

const watches: readonly CommandLine[] = [
  ...lines(`
    etcdctl put watched/1 a
    etcdctl put watched/1 b
    etcdctl put watched/2 c
    etcdctl del watched/1
    etcdctl put watched/1 d
    etcdctl del --prefix watched/
  `),
  txn("", "put watched/1 in\nput watched/2 one\nput watched/3 transaction", ""),
  ...lines("etcdctl put watched/1 last"),
  watch("watched/1 --rev=$((REV - 7))", "last"),
  watch("--prefix watched/ --rev=$((REV - 7))", "last"),
  watch("--prefix watched/ --rev=$((REV - 7)) --prev-kv", "last"),
  watch("watched/1 watched/3 --rev=$((REV - 7))", "last"),
  watch('--prefix "" --rev=$((REV - 2))', "last"),
  watch("watched/1 --rev=$REV -- echo event", "event"),
  watch("watched/1 --rev=$REV -- sh -c 'env | grep ETCD_WATCH | sort'", "VALUE"),
  {
    line: "(echo watch watched/1 --rev=$REV; sleep 99) | etcdctl watch -i 2>/dev/null",
    until: "last",
  },
  {
    line: "etcdctl watch future --rev=$((REV + 2)) & (etcdctl put future 1; etcdctl put future last) >/dev/null; wait",
    until: "last",
  },
  ...lines(`
    etcdctl watch
    etcdctl watch a b c d
    etcdctl watch --prefix a b
  `),
];

/** `etcdctl lock` leaves its lease behind, so the leases that are counted need a long TTL. */
const locks: readonly CommandLine[] = [
  ...lines(`
    etcdctl lock mutex --ttl=600 echo locked
    etcdctl lock mutex --ttl=600 -- sh -c 'etcdctl get --prefix mutex -w fields'
    etcdctl lock mutex --ttl=600 false
    etcdctl lock mutex --ttl=600 -- sh -c 'etcdctl lease list -w simple | head -1'
    etcdctl lock
    etcdctl lock ""  echo locked
    etcdctl get --prefix mutex
    etcdctl elect
  `),
  { line: "etcdctl lock mutex", until: "mutex/" },
  { line: "etcdctl elect election first", until: "first" },
  ...lines("etcdctl put election/1 second"),
  { line: "etcdctl elect --listen election", until: "second" },
];

const compaction = lines(`
  etcdctl compaction 5
  etcdctl compaction 5
  etcdctl compaction 4
  etcdctl compaction 0
  etcdctl compaction -- -1
  etcdctl compaction x
  etcdctl compaction
  etcdctl compaction 999999
  etcdctl get a --rev=4
  etcdctl get a --rev=5
  etcdctl get a --rev=6
  etcdctl watch a --rev=3
  etcdctl compaction $REV
  etcdctl get a --rev=$REV
  etcdctl get a --rev=$((REV - 1))
  etcdctl put after compaction
  etcdctl compaction --physical $REV
  etcdctl get after
`);

const maintenance = lines(`
  etcdctl version | tail -1
  etcdctl endpoint health
  etcdctl endpoint health --cluster
  etcdctl endpoint status -w simple | cut -d, -f1,3,9,10
  etcdctl endpoint status --cluster | wc -l
  etcdctl endpoint hashkv | wc -l
  etcdctl endpoint hashkv --rev=999999
  etcdctl alarm list
  etcdctl alarm disarm
  etcdctl defrag
  etcdctl member add
  etcdctl member add one
  etcdctl member add one --peer-urls=nonsense
  etcdctl member remove 123
  etcdctl member remove xyz
  etcdctl member update 123 --peer-urls=http://127.0.0.1:1
  etcdctl member promote 123
  etcdctl member promote $MEMBER
  etcdctl move-leader 123
  etcdctl move-leader
  etcdctl snapshot save
  etcdctl snapshot save snapshot.db 2>/dev/null
  etcdctl auth status
  etcdctl auth enable
  etcdctl user list
  etcdctl user get none
  etcdctl user delete none
  etcdctl role list
  etcdctl role get none
  etcdctl role delete none
  etcdctl role grant-permission none read a
  etcdctl role revoke-permission none a
  etcdctl user grant-role none none
  etcdctl user revoke-role none none
  echo password | etcdctl user passwd none --interactive=false
  etcdctl auth disable
  etcdctl --user=root:password get a
  ENDPOINTS=127.0.0.1:1 etcdctl --command-timeout=1s get a
`);

/**
 * Requests to the JSON API. Keys and values are base64: YQ== is `a`, bG9jaw== is `lock`, and
 * dm90ZQ== is `vote`.
 */
const jsonApi: readonly CommandLine[] = [
  ...lines(`
    curl -s $ENDPOINTS/version
    curl -s $ENDPOINTS/health
    curl -s $ENDPOINTS/v3/nothing
    post nothing '{}'
    post kv/put '{"key": "YQ==", "value": "MQ=="}'
    post kv/put '{"key": "YQ==", "value": "MQ==", "prev_kv": true}'
    post kv/put '{"key": "YQ==", "value": "MQ==", "prevKv": true}'
    post kv/put '{"value": "MQ=="}'
    post kv/put '{"key": "YQ==", "color": "blue"}'
    post kv/put ''
    post kv/range '{"key": "YQ=="}'
    post kv/range '{"key": "YQ==", "revision": 999999}'
    post kv/range '{"key": "YQ==", "limit": "1", "sort_order": "DESCEND", "sort_target": "MOD"}'
    post kv/range '{"key": "YQ==", "sort_order": "SIDEWAYS"}'
    post kv/range '{"key": "YQ==", "revision": "9223372036854775807"}'
    post kv/compaction '{"revision": "9223372036854775807"}'
    printf '{"key": "YQ==", "color": "\\351"}' | curl -s --data-binary @- $ENDPOINTS/v3/kv/range | grep -o '"code":3'
    post kv/deleterange '{"key": "bm9uZQ=="}'
    post kv/txn '{"compare": [{"key": "YQ==", "target": "VALUE", "value": "MQ=="}], "success": [{"requestRange": {"key": "YQ=="}}]}'
    post kv/txn '{"compare": [{"key": "YQ==", "result": "GREATER", "target": "VERSION", "version": 99}], "failure": [{"request_put": {"key": "YQ=="}}]}'
    post lease/grant '{"TTL": 100, "ID": 4711}'
    post lease/grant '{"TTL": 100, "ID": 4711}'
    post lease/keepalive '{"ID": 4711}'
    post lease/keepalive '{"ID": 99}'
    post lease/timetolive '{"ID": 99}'
    post kv/lease/timetolive '{"ID": 99}'
    post lock/lock '{"name": "bG9jaw==", "lease": 4711}'
    post lock/unlock '{"key": "bG9jay8xMjY3"}'
    post lock/unlock '{"key": "bG9jay8xMjY3"}'
    post election/leader '{"name": "dm90ZQ=="}'
    post election/campaign '{"name": "dm90ZQ==", "lease": 4711, "value": "MQ=="}'
    post election/campaign '{"name": "dm90ZQ==", "lease": 4711, "value": "Mg=="}'
    post election/leader '{"name": "dm90ZQ=="}'
    post election/proclaim '{"leader": {"name": "dm90ZQ==", "key": "dm90ZS8xMjY3", "rev": 1, "lease": 4711}, "value": "Mw=="}'
    post election/proclaim '{"value": "Mw=="}'
    post election/resign '{"leader": {"name": "dm90ZQ==", "key": "dm90ZS8xMjY3", "rev": 1, "lease": 4711}}'
    post election/resign '{}'
    post lease/revoke '{"ID": 4711}'
    post lease/revoke '{"ID": 4711}'
    post kv/lease/revoke '{"ID": 4711}'
    post maintenance/alarm '{"action": "GET"}'
    post auth/status '{}'
    post auth/authenticate '{"name": "root", "password": "x"}'
    etcdctl put vote/1 1
  `),
  { line: `curl -sN $ENDPOINTS/v3/election/observe -d '{"name": "dm90ZQ=="}'`, until: "vote/1" },
  {
    line: `curl -sN $ENDPOINTS/v3/watch -d '{"create_request": {"key": "dm90ZS8x", "start_revision": "'$REV'"}}'`,
    until: "mod_revision",
  },
];

const differences: readonly CommandLine[] = [
  { line: "etcdctl member list", differs: "the nodes exchange UDP datagrams" },
  { line: "etcdctl member list --consistency=s", differs: "the nodes exchange UDP datagrams" },
  { line: `post kv/put '{"key": "not base64!"}'`, differs: "texts of syntax errors" },
  { line: `post kv/put '{"key": 7}'`, differs: "texts of syntax errors" },
  { line: `post kv/put '{"key": '`, differs: "texts of syntax errors" },
  {
    line: `post lock/lock '{"name": "bG9jaw==", "lease": 99}'`,
    differs: "etcd's Lock service reports all errors as unknown ones",
  },
  { line: "etcdctl downgrade validate 3.6", differs: "a downgrade concerns files of etcd" },
  { line: "etcdctl downgrade validate 1.0", differs: "a downgrade concerns files of etcd" },
  { line: "etcdctl downgrade enable 1.0", differs: "a downgrade concerns files of etcd" },
  { line: "etcdctl downgrade cancel", differs: "a downgrade concerns files of etcd" },
];

const mirror: readonly CommandLine[] = lines(`
  etcdctl put mirror/1 1
  etcdctl put mirror/2 2
  etcdctl make-mirror --prefix=mirror/ --dest-prefix=copy/ $ENDPOINTS & until etcdctl get copy/2 -w simple | grep -q 2; do sleep 0.1; done; kill $!
  etcdctl get --prefix copy/
`);

const [root, alice] = ["etcdctl --user=root:secret", "etcdctl --user=alice:wonder"];
const postAs = (path: string, body: string): string =>
  `curl -s -w '\\n%{http_code}' -H "Authorization: $(cat token)" $ENDPOINTS/v3/${path} -d '${body}'`;

/**
 * Commands that test users and roles. They leave authentication disabled at the end. Alice has
 * read-write access to `a/`, read-only access to `r/`, and write-only access to `w`.
 */
export const userLines = lines(String.raw`
    etcdctl user add root:secret
    etcdctl user add root:other
    etcdctl auth status
    post auth/enable '{}'
    post auth/user/add '{"password": "x"}'
    post auth/role/add '{}'
    etcdctl user add alice --new-user-password=wonder
    etcdctl user add machine --no-password
    etcdctl user add long:$(printf %073d 0)
    etcdctl role add team
    etcdctl role add team
    etcdctl role add other
    etcdctl role grant-permission team read a/ --prefix
    etcdctl role grant-permission team readwrite a/ --prefix
    etcdctl role grant-permission team write w
    etcdctl role grant-permission team read r/ r0
    etcdctl role grant-permission other read x --from-key
    etcdctl role grant-permission other read "" --prefix
    etcdctl role grant-permission other read z a
    post auth/role/grant '{"name": "other"}'
    post auth/role/grant '{"name": "other", "perm": {"permType": "WRITE", "key": "bQ==", "rangeEnd": "bg=="}}'
    post auth/role/get '{"role": "other"}'
    etcdctl role get team
    etcdctl role get other
    etcdctl role revoke-permission other x
    etcdctl role revoke-permission other x --from-key
    etcdctl role list
    etcdctl user grant-role alice team
    etcdctl user grant-role alice team
    etcdctl user grant-role alice none
    etcdctl user revoke-role alice other
    etcdctl user get alice --detail
    etcdctl user list
    post auth/user/list '{}'
    etcdctl put b/1 hidden
    etcdctl put r/1 readable
    etcdctl auth enable
    etcdctl auth status
    ${root} auth enable
    ${root} role get root
    ${root} user get root
    ${root} user delete root
    ${root} user revoke-role root root
    ${root} role delete root
    etcdctl get a/1
    etcdctl get a/1 --consistency=s
    etcdctl put a/1 1
    etcdctl lease grant 100
    etcdctl lease list
    etcdctl member list
    etcdctl alarm list
    etcdctl user list
    etcdctl auth disable
    etcdctl watch a/1
    post kv/put '{"key": "YS8x"}'
    post maintenance/status '{}'
    etcdctl --user=alice:wrong get a/1
    etcdctl --user=none:wrong get a/1
    etcdctl --user=machine:wrong get a/1
    ${alice} put a/1 1
    ${alice} put a/1 2 --prev-kv
    ${alice} get a/ --prefix
    ${alice} get r/1
    ${alice} put r/1 2
    ${alice} put w 1
    ${alice} put w 2 --prev-kv
    ${alice} put w --ignore-value
    ${alice} get w
    ${alice} del w --prev-kv
    ${alice} del w
    ${alice} get b/1
    ${alice} get a/ c
    ${alice} get "" --prefix
    ${alice} del b/ --prefix
    printf 'value("b/1") = "x"\n\n\n\n' | ${alice} txn
    printf '\nput a/2 1\n\nget b/1\n\n' | ${alice} txn
    printf 'value("r/1") = "readable"\n\nput a/2 1\n\nget a/1\n\n' | ${alice} txn
    ${alice} watch b/1
    ${alice} lock a/lock echo locked
    ${alice} lock b/lock echo locked
    ${alice} compaction 1
    ${alice} defrag 2>&1 | grep -o 'etcdserver: permission denied' | sort -u
    ${alice} snapshot save denied.db 2>&1 | grep -o 'etcdserver: permission denied' | sort -u
    ${alice} alarm list
    ${alice} user get alice
    ${alice} user get root
    ${alice} role get team
    ${alice} role get other
    ${alice} user list
    ${alice} role list
    ${alice} user add eve:x
    ${alice} user grant-role alice root
    ${alice} auth status
    ${alice} auth disable
    post auth/authenticate '{"name": "alice", "password": "wrong"}'
    post auth/authenticate '{"name": "root", "password": "secret"}' | sed -n 's/.*"token":"\([^"]*\)".*/\1/p' > token
    ${postAs("lease/grant", '{"ID": 77, "TTL": 600}')}
    ${root} put b/leased 1 --lease=4d
    ${alice} put a/leased 1 --lease=4d
    ${alice} lease revoke 4d
    ${alice} lease timetolive 4d --keys
    ${alice} lease keep-alive 4d --once
    ${root} lease revoke 4d
    post auth/authenticate '{"name": "alice", "password": "wonder"}' | sed -n 's/.*"token":"\([^"]*\)".*/\1/p' > token
    ${postAs("kv/range", '{"key": "YS8x"}')}
    ${postAs("kv/range", '{"key": "Yi8x"}')}
    ${root} user revoke-role alice team
    ${postAs("kv/range", '{"key": "YS8x"}')}
    ${root} user grant-role alice team
    echo changed | ${root} user passwd alice --interactive=false
    ${postAs("kv/range", '{"key": "YS8x"}')}
    ${postAs("auth/status", "{}")}
    ${alice} get a/1
    etcdctl --user=alice:changed get a/1
    ${root} role delete team
    ${root} user get alice
    etcdctl --user=alice:changed get a/1
    ${root} user delete alice
    etcdctl --user=alice:changed get a/1
    ${root} auth disable
    ${postAs("kv/range", '{"key": "YS8x"}')}
    etcdctl auth status
    etcdctl user delete root
`);

export const commandList: readonly CommandLine[] = [
  ...puts,
  ...gets,
  ...deletes,
  ...transactions,
  ...leases,
  ...watches,
  ...locks,
  ...mirror,
  ...jsonApi,
  ...maintenance,
  ...userLines,
  ...differences,
  ...compaction,
];
