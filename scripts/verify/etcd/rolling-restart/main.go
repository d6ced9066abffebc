// An etcd client that must be unaffected by a rolling restart. It discovers the members through one
// of them, keeps leases alive, and watches the keys that its writers change. It prints "ready" once
// all of that is running. When its input is closed, it compares the watch events with the
// acknowledged writes, and prints any failures by kind. It exits with 1 if there were failures.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	endpoint    = flag.String("endpoint", "", "address of one member of an empty cluster")
	memberCount = flag.Int("members", 3, "members of the cluster")
	leaseCount  = flag.Int("leases", 1000, "leases")
	ttl         = flag.Int64("ttl", 5, "TTL of the leases in seconds")
	watchCount  = flag.Int("watches", 1000, "watches, each of one key")
	writerCount = flag.Int("writers", 16, "concurrent writers")
)

const (
	requestTimeout = 15 * time.Second
	writePause     = 5 * time.Millisecond
	examplesMax    = 3
)

var (
	background = context.Background()
	client     *clientv3.Client
	// Guards the variables below, and the fields of watchedKey.
	mutex sync.Mutex
	// Failure descriptions, grouped by kind.
	faults       = map[string][]string{}
	longestWrite time.Duration
)

func locked(work func()) {
	mutex.Lock()
	defer mutex.Unlock()
	work()
}

func fault(kind, format string, values ...any) {
	text := time.Now().UTC().Format("15:04:05.000 ") + fmt.Sprintf(format, values...)
	locked(func() { faults[kind] = append(faults[kind], text) })
}

// Runs a request that must succeed. Use it only while all members are up.
func must[T any](request func(context.Context) (T, error)) T {
	ctx, cancel := context.WithTimeout(background, requestTimeout)
	defer cancel()
	response, err := request(ctx)
	if err != nil {
		log.Fatalf("a request has failed while all members ran: %v", err)
	}
	return response
}

// Calls `work` for each number from 0 to count-1, with 50 calls running concurrently.
func forEach(count int, work func(int)) {
	var group sync.WaitGroup
	for first := range 50 {
		group.Go(func() {
			for number := first; number < count; number += 50 {
				work(number)
			}
		})
	}
	group.Wait()
}

func checkEndpoints() {
	endpoints := must(func(ctx context.Context) ([]string, error) {
		err := client.Sync(ctx)
		return slices.Compact(slices.Sorted(slices.Values(client.Endpoints()))), err
	})
	if len(endpoints) != *memberCount {
		fault("wrong endpoints", "%v for %d members", endpoints, *memberCount)
	}
}

func holdLease(number int) {
	id := must(func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return client.Grant(ctx, *ttl) }).ID
	renewals, err := client.KeepAlive(background, id)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		last := time.Now()
		for range renewals {
			last = time.Now()
		}
		fault("keep-alive ended", "lease %x, %v after its last renewal", id, time.Since(last).Round(time.Millisecond))
	}()
	must(func(ctx context.Context) (*clientv3.PutResponse, error) {
		return client.Put(ctx, fmt.Sprintf("leased/%d", number), "", clientv3.WithLease(id))
	})
}

func checkLeases() {
	response := must(func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, "leased/", clientv3.WithPrefix())
	})
	exists := map[string]bool{}
	for _, pair := range response.Kvs {
		exists[string(pair.Key)] = true
	}
	for number := range *leaseCount {
		if key := fmt.Sprintf("leased/%d", number); !exists[key] {
			fault("lost lease", "%s is deleted", key)
		}
	}
}

// A watched key. It has a single writer, which writes a new value every time.
type watchedKey struct {
	name string
	// These map each value to the revision at which it was written.
	acknowledged, seen map[string]int64
	// The key's version in the most recent event.
	version int64
}

func watch(number int) *watchedKey {
	key := &watchedKey{name: fmt.Sprintf("watched/%d", number), acknowledged: map[string]int64{}, seen: map[string]int64{}}
	responses := must(func(ctx context.Context) (clientv3.WatchChan, error) {
		// The watch outlives `ctx`, which only limits how long its creation may take.
		lasting, cancel := context.WithCancel(background)
		defer context.AfterFunc(ctx, cancel)()
		responses := client.Watch(lasting, key.name, clientv3.WithCreatedNotify())
		if first := <-responses; !first.Created {
			return nil, fmt.Errorf("the watch of %s was not created: %v", key.name, first.Err())
		}
		return responses, nil
	})
	go func() {
		var err error
		for response := range responses {
			err = response.Err()
			for _, event := range response.Events {
				key.onEvent(event)
			}
		}
		fault("watch ended", "%s: %v", key.name, err)
	}()
	return key
}

func (key *watchedKey) onEvent(event *clientv3.Event) {
	var previous int64
	var isRepeated bool
	locked(func() {
		previous, key.version = key.version, event.Kv.Version
		_, isRepeated = key.seen[string(event.Kv.Value)]
		key.seen[string(event.Kv.Value)] = event.Kv.ModRevision
	})
	switch version := event.Kv.Version; {
	case version <= previous:
		fault("duplicate event", "%s: version %d after %d", key.name, version, previous)
	case version > previous+1:
		fault("gap in a watch", "%s: version %d after %d", key.name, version, previous)
	case isRepeated:
		fault("write applied twice", "%s: value %s", key.name, event.Kv.Value)
	}
}

// Waits until the watch has reported every acknowledged write, or until the deadline. Returns the
// number of acknowledged writes.
func (key *watchedKey) checkEvents(deadline time.Time) int {
	for value, revision := range key.acknowledged {
		var seen int64
		for {
			locked(func() { seen = key.seen[value] })
			if seen != 0 || time.Now().After(deadline) {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		if seen == 0 {
			fault("missing event", "%s: revision %d", key.name, revision)
		} else if seen != revision {
			fault("wrong revision", "%s: %d in the event, %d in the response", key.name, seen, revision)
		}
	}
	return len(key.acknowledged)
}

// Writes the key, using a transaction every other time. The etcd client retries a write only if it
// knows that the write was never sent.
func (key *watchedKey) write(number int) {
	ctx, cancel := context.WithTimeout(background, requestTimeout)
	defer cancel()
	value, start := strconv.Itoa(number), time.Now()
	operation := clientv3.OpPut(key.name, value)
	if number%2 == 1 {
		operation = clientv3.OpTxn(nil, []clientv3.Op{operation}, nil)
	}
	response, err := client.Do(ctx, operation)
	duration := time.Since(start).Round(time.Millisecond)
	if err != nil {
		fault("failed write", "%s = %s after %v: %v", key.name, value, duration, err)
		return
	}
	locked(func() {
		longestWrite = max(longestWrite, duration)
		if operation.IsTxn() {
			key.acknowledged[value] = response.Txn().Header.Revision
		} else {
			key.acknowledged[value] = response.Put().Header.Revision
		}
	})
}

func writeUntilInputEnds(keys []*watchedKey) {
	ctx, stop := context.WithCancel(background)
	var writers sync.WaitGroup
	for share := range slices.Chunk(keys, (len(keys)+*writerCount-1) / *writerCount) {
		writers.Go(func() {
			for number := 0; ctx.Err() == nil; number++ {
				share[number%len(share)].write(number)
				time.Sleep(writePause)
			}
		})
	}
	fmt.Println("ready")
	io.Copy(io.Discard, os.Stdin)
	stop()
	writers.Wait()
}

func main() {
	flag.Parse()
	var err error
	client, err = clientv3.New(clientv3.Config{Endpoints: []string{*endpoint}, AutoSyncInterval: time.Second, Logger: zap.NewNop()})
	if err != nil {
		log.Fatal(err)
	}
	checkEndpoints()
	keys := make([]*watchedKey, *watchCount)
	forEach(len(keys), func(number int) { keys[number] = watch(number) })
	forEach(*leaseCount, holdLease)
	writeUntilInputEnds(keys)

	checkEndpoints()
	checkLeases()
	writes, deadline := 0, time.Now().Add(requestTimeout)
	for _, key := range keys {
		writes += key.checkEvents(deadline)
	}
	mutex.Lock()
	fmt.Printf("%d leases, %d watches, %d acknowledged writes, the longest in %v\n", *leaseCount, len(keys), writes, longestWrite)
	for _, kind := range slices.Sorted(maps.Keys(faults)) {
		fmt.Printf("%s: %d\n", kind, len(faults[kind]))
		for _, text := range faults[kind][:min(examplesMax, len(faults[kind]))] {
			fmt.Printf("  %s\n", text)
		}
	}
	if len(faults) > 0 {
		os.Exit(1)
	}
	fmt.Println("no faults")
}
