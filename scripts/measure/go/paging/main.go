// Reads a range in pages with etcd's client, as the Kubernetes API server does, and prints the
// elapsed milliseconds.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const prefix = "/registry/pods/default/"

var (
	address    = flag.String("address", "", "HOST:PORT of the server")
	keys       = flag.Int("keys", 0, "keys in the range")
	valueBytes = flag.Int("value-bytes", 0, "size of a value")
	limit      = flag.Int("limit", 0, "keys in a page; 0: write the keys instead")
)

func main() {
	flag.Parse()
	client, err := etcd.New(etcd.Config{Endpoints: []string{*address}, Logger: zap.NewNop()})
	check(err)
	defer client.Close()
	_, err = client.Get(context.Background(), "ready")
	check(err)
	start := time.Now()
	if *limit == 0 {
		write(client)
	} else {
		read(client)
	}
	fmt.Println(time.Since(start).Seconds() * 1000)
}

func write(client *etcd.Client) {
	value := strings.Repeat("v", *valueBytes)
	for first := 0; first < *keys; first += 128 {
		var puts []etcd.Op
		for at := first; at < min(first+128, *keys); at++ {
			puts = append(puts, etcd.OpPut(fmt.Sprintf("%s%08d", prefix, at), value))
		}
		_, err := client.Txn(context.Background()).Then(puts...).Commit()
		check(err)
	}
}

// Reads all pages. It writes a key after the first page, so that the rest is read at a past
// revision, as it would be in a busy cluster.
func read(client *etcd.Client) {
	end := etcd.WithRange(etcd.GetPrefixRangeEnd(prefix))
	key, revision, remaining := prefix, int64(0), *keys
	for more := true; more; {
		page, err := client.Get(context.Background(), key, end, etcd.WithLimit(int64(*limit)), etcd.WithRev(revision))
		check(err)
		if page.Count != int64(remaining) || len(page.Kvs) != min(*limit, remaining) {
			log.Fatalf("%d keys remain, but a page has %d and counts %d", remaining, len(page.Kvs), page.Count)
		}
		if revision == 0 {
			revision = page.Header.Revision
			_, err = client.Put(context.Background(), "other", "")
			check(err)
		}
		key, remaining, more = string(page.Kvs[len(page.Kvs)-1].Key)+"\x00", remaining-len(page.Kvs), page.More
	}
	if remaining != 0 {
		log.Fatalf("%d keys are missing", remaining)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
