// Sets up the storage for one test, and provides the callbacks that tests use to access the server
// directly.
package main

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/util/feature"
	gatetesting "k8s.io/component-base/featuregate/testing"
	"k8s.io/utils/clock"
)

// The key and value prefixes that the tests expect.
const (
	keyPrefix   = "/pods/"
	valuePrefix = "test!"
)

var (
	pods       = schema.GroupResource{Resource: "pods"}
	errDamaged = errors.New("bits flipped")
)

type fixture struct {
	storage.Interface
	t   *testing.T
	ctx context.Context
	// A separate client, so that its reads are not included in the counts that the tests check.
	direct      *clientv3.Client
	reads       *suite.KVRecorder
	lists       *suite.KubernetesRecorder
	codec       *failingCodec
	prefix      *suite.PrefixTransformer
	transformer *replaceableTransformer
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func plain(run func(context.Context, *testing.T, storage.Interface)) func(*fixture) {
	return func(f *fixture) { run(f.ctx, f.t, f) }
}

func prefixed(run func(context.Context, *testing.T, suite.InterfaceWithPrefixTransformer)) func(*fixture) {
	return func(f *fixture) { run(f.ctx, f.t, f) }
}

func connect(t *testing.T) *kubernetes.Client {
	if *endpoint == "" {
		t.Fatal("-endpoint is missing")
	}
	client, err := kubernetes.New(clientv3.Config{Endpoints: []string{*endpoint}, DialTimeout: 10 * time.Second})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func newCodec(t *testing.T) runtime.Codec {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	must(t, example.AddToScheme(scheme))
	must(t, examplev1.AddToScheme(scheme))
	return apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)
}

func newFixture(t *testing.T, changed gates) *fixture {
	for gate, isEnabled := range changed {
		gatetesting.SetFeatureGateDuringTest(t, feature.DefaultFeatureGate, gate, isEnabled)
	}
	f := &fixture{
		t:           t,
		ctx:         context.Background(),
		direct:      connect(t).Client,
		codec:       &failingCodec{Codec: newCodec(t)},
		prefix:      suite.NewPrefixTransformer([]byte(valuePrefix), false),
		transformer: &replaceableTransformer{},
	}
	f.emptyServer()
	f.transformer.replace(f.prefix)

	client := connect(t)
	f.lists = suite.NewKubernetesRecorder(client.Kubernetes)
	f.reads = suite.NewKVRecorder(client.KV, f.lists)
	client.KV, client.Kubernetes = f.reads, f.lists
	// With an interval of 0, the compactor only observes compactions made by others.
	compactor := etcd3.NewCompactor(f.direct, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	// By default, a lease lasts up to a minute longer than requested, and the tests do not wait that
	// long.
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1
	versioner := storage.APIObjectVersioner{}
	store, err := etcd3.New(client, compactor, f.codec,
		func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		"", keyPrefix, pods, f.transformer, leases, etcd3.NewDefaultDecoder(f.codec, versioner), versioner)
	must(t, err)
	t.Cleanup(store.Close)
	f.Interface = store
	return f
}

func (f *fixture) emptyServer() {
	leases, err := f.direct.Leases(f.ctx)
	must(f.t, err)
	for _, lease := range leases.Leases {
		// Ignore errors, which mean that the lease has just expired.
		f.direct.Revoke(f.ctx, lease.ID)
	}
	_, err = f.direct.Delete(f.ctx, "\x00", clientv3.WithFromKey())
	must(f.t, err)
}

func (f *fixture) keys(ctx context.Context) (keys []string, err error) {
	response, err := f.direct.Get(ctx, keyPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	for _, pair := range response.Kvs {
		keys = append(keys, string(pair.Key))
	}
	return keys, nil
}

func (f *fixture) increaseRevision(ctx context.Context, t *testing.T) int64 {
	response, err := f.direct.Put(ctx, "unrelated", "")
	must(t, err)
	return response.Header.Revision
}

// Compacts the store as another API server would, and waits until the storage has noticed.
func (f *fixture) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	must(t, err)
	// If the compaction key's version is outdated, the first attempt only returns the current version.
	version, _, compacted, err := etcd3.Compact(ctx, f.direct, 0, revision)
	must(t, err)
	if compacted != revision {
		_, _, _, err = etcd3.Compact(ctx, f.direct, version, revision)
		must(t, err)
	}
	for f.CompactRevision() != revision {
		time.Sleep(10 * time.Millisecond)
	}
}

// Checks that the key exists on the server, and that its object omits the fields that the storage
// derives.
func (f *fixture) checkStored(ctx context.Context, t *testing.T, key string) {
	response, err := f.direct.Get(ctx, key)
	must(t, err)
	if len(response.Kvs) != 1 {
		t.Fatalf("the server has %d keys %s", len(response.Kvs), key)
	}
	object, err := runtime.Decode(f.codec, bytes.TrimPrefix(response.Kvs[0].Value, []byte(valuePrefix)))
	must(t, err)
	if pod := object.(*example.Pod); pod.ResourceVersion != "" || pod.SelfLink != "" {
		t.Errorf("%s is stored with a resource version or a link", key)
	}
}

// Checks that a list decoded each object once, and doubled its page size after each request, up to
// 10,000 keys.
func (f *fixture) checkReads(t *testing.T, pageSize, objects uint64) {
	if decoded := f.prefix.GetReadsAndReset(); decoded != objects {
		t.Errorf("%d objects were decoded instead of %d", decoded, objects)
	}
	expected := uint64(1)
	for read := uint64(1); pageSize > 0 && read < objects; read += pageSize {
		pageSize = min(2*pageSize, 10_000)
		expected++
	}
	if requests := f.reads.GetReadsAndReset() + f.reads.GetStreamReadsAndReset(); requests != expected {
		t.Errorf("the list took %d requests instead of %d", requests, expected)
	}
}

func (f *fixture) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	copied := *f.prefix
	return f.UpdateTransformer(func(value.Transformer) value.Transformer { return modify(&copied) })
}

func (f *fixture) UpdateTransformer(modify suite.TransformerModifier) func() {
	previous := *f.transformer.current.Load()
	f.transformer.replace(modify(previous))
	return func() { f.transformer.replace(previous) }
}

// A transformer that delegates to a replaceable one. The tests need it because the storage's
// transformer is private.
type replaceableTransformer struct {
	current   atomic.Pointer[value.Transformer]
	isFailing atomic.Bool
}

func (r *replaceableTransformer) replace(next value.Transformer) { r.current.Store(&next) }

func (r *replaceableTransformer) TransformFromStorage(ctx context.Context, data []byte, key value.Context) ([]byte, bool, error) {
	if r.isFailing.Load() {
		return nil, false, errDamaged
	}
	return (*r.current.Load()).TransformFromStorage(ctx, data, key)
}

func (r *replaceableTransformer) TransformToStorage(ctx context.Context, data []byte, key value.Context) ([]byte, error) {
	return (*r.current.Load()).TransformToStorage(ctx, data, key)
}

type failingCodec struct {
	runtime.Codec
	isFailing atomic.Bool
}

func (c *failingCodec) Decode(data []byte, kind *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if c.isFailing.Load() {
		return nil, nil, errDamaged
	}
	return c.Codec.Decode(data, kind, into)
}

// Returns a corrupt-object error. Its type is private, so this obtains one by wrapping a failing
// transformer.
func corruptObjectError() error {
	failing := &replaceableTransformer{}
	failing.isFailing.Store(true)
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(failing).TransformFromStorage(context.Background(), nil, nil)
	return err
}
