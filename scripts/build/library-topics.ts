/**
 * The pages of the library reference, and which exports each of them describes. Every export must
 * belong to exactly one page; `bun run build reference` fails otherwise.
 */

export type Topic = {
  /** File name of the page in docs/reference/library, without the extension. */
  readonly file: string;
  readonly title: string;
  /** The first paragraph of the page. */
  readonly introduction: string;
  /**
   * Names of exports, in the order of the page. A class name includes all members of the class,
   * except for those that another topic lists as `Class.member`.
   */
  readonly names: readonly string[];
};

const words = (text: string): readonly string[] => text.trim().split(/\s+/);

export const topics: readonly Topic[] = [
  {
    file: "client",
    title: "Connecting and monitoring",
    introduction:
      "Open a client, check the health of the cluster, and shut down gracefully. See also [the package reference](../package.md).",
    names: words(`
      connect Boat ConnectOptions CallOptions DisposeOptions CutJob ClusterStatus NodeStatus
      BackupStatus HealthOptions Health CallMessage JobMessage JobTrace TracingMessage
    `),
  },
  {
    file: "keys",
    title: "Keys and values",
    introduction:
      "Read, write, list and expire keys. For an introduction, see [the guide](../../guides/keys.md).",
    names: words(`
      Boat.get Boat.put Boat.delete Boat.increment Boat.list Boat.pages Boat.count Boat.ttl
      Boat.expire Boat.history Boat.compact Boat.namespace Boat.now Entry Value Range Listed
      ListedKey Version ReadOptions PutOptions DeleteOptions ExpireOptions IncrementOptions
      ListOptions PagesOptions HistoryOptions NamespaceOptions
    `),
  },
  {
    file: "transactions",
    title: "Transactions",
    introduction:
      "Change several keys atomically. For an introduction, see [the guide](../../guides/transactions.md).",
    names: words(`
      Boat.transact Tx Boat.txn Boat.readClock TxJobOptions QueueOf Transaction TxnCondition TxnStep
      TxnListStep TxnTimedStep TxnResult Scheduled
    `),
  },
  {
    file: "watches",
    title: "Watches and mirrors",
    introduction:
      "React to changes, or keep a local copy of some keys. For an introduction, see [the guide](../../guides/watches.md).",
    names: words(`
      Boat.watch Boat.mirror Mirror Watch WatchOptions WatchedChange Change ChangeBatch
      MirrorOptions MirrorUpdate TypedEntry StandardSchema SchemaResult SchemaIssue
    `),
  },
  {
    file: "locks",
    title: "Locks, elections and leases",
    introduction:
      "Ensure that only one process performs a task at a time. For an introduction, see [the guide](../../guides/locks.md).",
    names: words(`
      Boat.lock Boat.semaphore Lock Boat.elect Boat.leader Boat.observe Boat.lease Lease Held
      LockOptions ObserveOptions
    `),
  },
  {
    file: "jobs",
    title: "Adding and processing jobs",
    introduction:
      "Add jobs to a queue, schedule them, and run workers. For an introduction, see [the guide](../../guides/jobs.md). [Managing queues](queues.md) has the calls for operators.",
    names: words(`
      Boat.queue Queue Worker PermanentError SnoozeError SnoozeTime QueueOptions JobDefaults
      JobOptions JobRules JobTime
      NewJob AddOptions AddedJob JobInput AsJson Job JobHandler JobContext WorkOptions JobLimit JobCompletion
      RepeatOptions ScheduleTiming Overlap Schedule
    `),
  },
  {
    file: "queues",
    title: "Managing queues",
    introduction:
      "Inspect, pause and limit a queue, cancel jobs, and retry or discard failed jobs (the dead-letter list). For an introduction, see [the guide](../../guides/managing-queues.md).",
    names: words(`
      Boat.queues Queue.get Queue.list Queue.counts Queue.summary Queue.groups Queue.pause
      Queue.resume Queue.setLimits Queue.limits Queue.cancel Queue.failed Queue.retry Queue.discard
      Queue.remove JobInfo JobState JobTimes JobError JobListOptions JobList QueueCounts
      QueueSummary BlockedBy GroupListOptions GroupInfo QueueLimits LimitChanges SetLimitsOptions
      GroupSelector JobSelector
      PauseOptions BulkOptions FailedSelection FailedOptions FailedJob
    `),
  },
  {
    file: "caches",
    title: "Caches",
    introduction:
      "Keep values that the store may evict. For an introduction, see [the guide](../../guides/cache.md).",
    names: words("Boat.cache Cache GetOrLoadOptions CachePutOptions"),
  },
  {
    file: "messages",
    title: "Messages",
    introduction:
      "Send messages to other processes. For an introduction, see [the guide](../../guides/messages.md).",
    names: words(
      `Boat.publish Boat.subscribe Subscription Message MessageHandler PublishOptions PublishResult
      SubscribeOptions`,
    ),
  },
  {
    file: "rate-limits",
    title: "Rate limits",
    introduction:
      "Limit calls across all processes. For an introduction, see [the guide](../../guides/rate-limits.md).",
    names: words(`
      Boat.rateLimit Boat.refundRateLimit Boat.resetRateLimit RateLimitOptions Rate RateLimitResult
      Admission Boat.incrementWindow WindowOptions WindowCount
    `),
  },
  {
    file: "access",
    title: "Access keys",
    introduction:
      "Give each application a credential for its own prefixes. For an introduction, see [the guide](../../operations/access.md).",
    names: words(`
      Boat.createKey Boat.revokeKey Boat.namedKeys Boat.childKey Boat.identity KeyOptions
      NewKeyOptions KeyRights NamedKey Identity
    `),
  },
  {
    file: "errors",
    title: "Error classes",
    introduction: "The errors that calls throw. [Errors](../errors.md) explains their codes.",
    names: words(`
      BoatError ConditionFailedError TimeoutError AbortError LockLostError AddManyError Applied
      SettledOutcome ErrorCode
    `),
  },
  {
    file: "embedded",
    title: "Embedded nodes",
    introduction:
      "The exports of `rusty-boat/embedded`. For an introduction, see [the guide](../../guides/embedding.md).",
    names: words("open acceptCopiedData OpenOptions LogEntry"),
  },
  {
    file: "testing",
    title: "Test clusters",
    introduction:
      "The exports of `rusty-boat/testing`. [The guide](../../guides/testing.md) has complete tests.",
    names: words("testCluster TestCluster TestClusterOptions Participant Duration"),
  },
  {
    file: "adapters",
    title: "Adapters",
    introduction:
      "The exports of `rusty-boat/bullmq`, `rusty-boat/express-session`, `rusty-boat/keyv`, `rusty-boat/next`, `rusty-boat/node-cron`, `rusty-boat/opentelemetry`, `rusty-boat/socket.io` and `rusty-boat/unstorage`. [Adapters](../adapters.md) has examples, and the [limiters](limiters.md) have their own page.",
    names: words(
      "moveQueue BoatStore KeyvBoat createCacheHandler runCoordinator instrument createAdapter Emitter boatDriver BullQueue MoveOptions MoveResult MovePreview LeftInRedis NextCacheHandler RunCoordinator DriverOptions BoatDriver BoatStoreOptions StoredSession StoreCallback SocketIoOptions EmitterOptions",
    ),
  },
  {
    file: "limiters",
    title: "Adapters for rate limiters",
    introduction:
      "The exports of `rusty-boat/express-rate-limit`, `rusty-boat/rate-limiter-flexible` and `rusty-boat/nestjs-throttler`. [Adapters](../adapters.md#rate-limiters) has examples.",
    names: words(
      "RateLimitStore RateLimiterBoat BoatThrottlerStorage LimiterStoreOptions RateLimitHits RateLimiterBoatOptions ThrottlerRecord",
    ),
  },
];
