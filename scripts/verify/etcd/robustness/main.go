// Sends the traffic from etcd's robustness tests, and validates the responses with etcd's own
// model. Reads and writes must be linearizable, revisions must have no gaps, and watches must
// deliver every change once and in order. scripts/verify/etcd-robustness.ts builds and runs this
// program.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

var kinds = map[string]traffic.Traffic{
	"etcd":       traffic.EtcdPutDeleteLease,
	"kubernetes": traffic.Kubernetes,
}

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "")
	kind := flag.String("traffic", "etcd", "etcd or kubernetes")
	seconds := flag.Int("seconds", 20, "")
	compact := flag.Bool("compact", false, "compact the store all the time, and check no watches")
	html := flag.String("html", "", "file for a picture of the history, if it is not linearizable")
	// Use a long timeout, because each unanswered write can double the linearizability search. With
	// etcd's default of 200 ms, every election leaves dozens of them.
	flag.DurationVar(&traffic.RequestTimeout, "timeout", 10*time.Second, "of a request")
	flag.Parse()
	hosts := strings.Split(*endpoints, ",")
	logger := zap.Must(zap.Config{
		Level: zap.NewAtomicLevelAt(zap.ErrorLevel), Encoding: "console",
		OutputPaths: []string{"stderr"}, EncoderConfig: zap.NewDevelopmentEncoderConfig(),
	}.Build())

	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	check(traffic.CheckEmptyDatabaseAtStart(context.Background(), logger, hosts, clients))
	changes := recordChanges(hosts)
	sendTraffic(logger, clients, hosts, kinds[*kind], time.Duration(*seconds)*time.Second, *compact)
	last, err := clients.NewClient(hosts)
	check(err)
	final, err := last.Put(context.Background(), "tombstone", "true")
	check(err)
	persisted := changes(final.Header.Revision)
	clients.Close()
	reports := clients.Reports()
	operations, watchEvents := count(reports)
	fmt.Printf("%d requests, %d revisions, %d watch events\n", operations, final.Header.Revision, watchEvents)

	config := validate.Config{ExpectRevisionUnique: kinds[*kind].ExpectUniqueRevision()}
	if *compact {
		// The recorded changes do not include compactions, so omit them. etcd's checker then skips the
		// watches.
		persisted = nil
	}
	result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, time.Minute)
	fail("assumptions", result.Assumptions)
	if *html != "" && result.Linearization.Error() != nil {
		check(result.Linearization.Visualize(logger, *html))
	}
	fail("linearizability", result.Linearization.Result)
	if *compact {
		fmt.Println("linearizable, without gaps in the revisions")
		return
	}
	fail("watches", result.Watch)
	fail("reads at earlier revisions", result.Serializable)
	fmt.Println("linearizable, without gaps in revisions and watches")
}

func sendTraffic(
	logger *zap.Logger, clients *client.ClientSet, hosts []string, kind traffic.Traffic, duration time.Duration, compact bool,
) {
	profile := traffic.KeyValueHigh
	finish := make(chan struct{})
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), profile.BurstableQPS)
	keys, storage := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	ctx, wait := context.Background(), &sync.WaitGroup{}
	check(traffic.SimulateKeyValueTraffic(ctx, wait, &profile, hosts, clients, kind, traffic.RunTrafficLoopParam{
		QPSLimiter: limiter, IDs: clients.IdentityProvider(), LeaseIDStorage: identity.NewLeaseIDStorage(),
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		KeyStore:                           keys, Storage: storage, Finish: finish,
	}))
	check(traffic.SimulateWatchTraffic(ctx, wait, &traffic.WatchDefault, hosts, clients, kind, traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: finish, Logger: logger,
	}))
	if compact {
		check(traffic.SimulateCompactionTraffic(ctx, wait, &traffic.CompactionDefault, hosts, clients, kind, traffic.RunCompactLoopParam{
			Period: traffic.CompactionDefault.Period, Finish: finish,
		}))
	}
	time.Sleep(duration)
	close(finish)
	wait.Wait()
}

// recordChanges watches all keys. The returned function waits for a revision, and returns the changes as transactions, one for each
// revision. It fails if a revision is missing.
func recordChanges(hosts []string) func(revision int64) []model.EtcdRequest {
	watcher, err := clientv3.New(clientv3.Config{Endpoints: hosts})
	check(err)
	responses := watcher.Watch(context.Background(), "\x00", clientv3.WithFromKey(), clientv3.WithRev(2), clientv3.WithCreatedNotify())
	created := <-responses
	check(created.Err())
	done, target := make(chan []model.EtcdRequest), make(chan int64, 1)
	go func() {
		transactions, leases := []model.EtcdRequest{}, map[int64]bool{}
		last, end := int64(1), int64(0)
		for end == 0 || last < end {
			select {
			case end = <-target:
			case response := <-responses:
				check(response.Err())
				for _, event := range response.Events {
					if event.Kv.ModRevision != last {
						if event.Kv.ModRevision != last+1 {
							check(fmt.Errorf("the watch of all keys has revision %d after %d", event.Kv.ModRevision, last))
						}
						last = event.Kv.ModRevision
						transactions = append(transactions, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{}})
					}
					transaction := transactions[len(transactions)-1].Txn
					transaction.OperationsOnSuccess = append(transaction.OperationsOnSuccess, operation(event))
					if event.Kv.Lease != 0 {
						leases[event.Kv.Lease] = true
					}
				}
			}
		}
		requests := []model.EtcdRequest{}
		for lease := range leases {
			requests = append(requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: lease}})
		}
		done <- append(requests, transactions...)
	}()
	return func(revision int64) []model.EtcdRequest {
		target <- revision
		return <-done
	}
}

func operation(event *clientv3.Event) model.EtcdOperation {
	key := string(event.Kv.Key)
	if event.Type == clientv3.EventTypeDelete {
		return model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: key}}
	}
	value := model.ToValueOrHash(string(event.Kv.Value))
	return model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: key, Value: value, LeaseID: event.Kv.Lease}}
}

func count(reports []report.ClientReport) (operations int, watchEvents int) {
	for _, one := range reports {
		operations += len(one.KeyValue)
		for _, watch := range one.Watch {
			for _, response := range watch.Responses {
				watchEvents += len(response.Events)
			}
		}
	}
	return operations, watchEvents
}

func fail(what string, result validate.Result) {
	if result.Status == validate.Timeout || result.Status == validate.DeadlineExceeded {
		check(fmt.Errorf("%s: undecided, because too many requests had no response in time", what))
	}
	if result.Status != validate.Success {
		check(fmt.Errorf("%s: %s %s", what, result.Status, result.Message))
	}
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
