// Runs the Kubernetes storage tests with the etcd3 storage backend, against the server at
// -endpoint. It accepts the flags of a Go test binary, such as -test.list and -test.run. Each test
// starts by deleting all keys and leases on the server.
package main

import (
	"flag"
	"regexp"
	"testing"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/component-base/featuregate"
)

var endpoint = flag.String("endpoint", "", "address of a server whose keys may be deleted")

type gates = map[featuregate.Feature]bool

var tests []testing.InternalTest

// Registers a test. Feature gates that are not in `changed` keep their defaults.
func addWith(name string, changed gates, run func(*fixture)) {
	tests = append(tests, testing.InternalTest{Name: name, F: func(t *testing.T) { run(newFixture(t, changed)) }})
}

func add(name string, run func(*fixture)) { addWith(name, nil, run) }

// Registers a list test twice: with RangeStream, the default, and with the paginated Range requests
// that Kubernetes used before 1.37.
func addListing(name string, run func(*fixture)) {
	add(name, run)
	addWith(name+"Paged", gates{features.EtcdRangeStream: false}, run)
}

func addWrites() {
	add("Create", func(f *fixture) { suite.RunTestCreate(f.ctx, f.t, f, f.checkStored) })
	add("CreateWithTTL", plain(suite.RunTestCreateWithTTL))
	add("CreateWithKeyExist", plain(suite.RunTestCreateWithKeyExist))
	add("KeySchema", plain(suite.RunTestKeySchema))
	add("GuaranteedUpdate", func(f *fixture) { suite.RunTestGuaranteedUpdate(f.ctx, f.t, f, f.checkStored) })
	add("GuaranteedUpdateWithTTL", plain(suite.RunTestGuaranteedUpdateWithTTL))
	add("GuaranteedUpdateChecksStoredData", prefixed(suite.RunTestGuaranteedUpdateChecksStoredData))
	add("GuaranteedUpdateWithConflict", plain(suite.RunTestGuaranteedUpdateWithConflict))
	add("GuaranteedUpdateWithSuggestionAndConflict", plain(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict))
	add("TransformationFailure", prefixed(suite.RunTestTransformationFailure))
	add("CompactRevision", func(f *fixture) { suite.RunTestCompactRevision(f.ctx, f.t, f, f.increaseRevision, f.compact) })
}

func addDeletes() {
	add("UnconditionalDelete", plain(suite.RunTestUnconditionalDelete))
	add("ConditionalDelete", plain(suite.RunTestConditionalDelete))
	add("DeleteWithSuggestion", plain(suite.RunTestDeleteWithSuggestion))
	add("DeleteWithSuggestionAndConflict", plain(suite.RunTestDeleteWithSuggestionAndConflict))
	add("DeleteWithConflict", plain(suite.RunTestDeleteWithConflict))
	add("DeleteWithSuggestionOfDeletedObject", plain(suite.RunTestDeleteWithSuggestionOfDeletedObject))
	add("ValidateDeletionWithSuggestion", plain(suite.RunTestValidateDeletionWithSuggestion))
	add("ValidateDeletionWithOnlySuggestionValid", plain(suite.RunTestValidateDeletionWithOnlySuggestionValid))
	add("PreconditionalDeleteWithSuggestion", plain(suite.RunTestPreconditionalDeleteWithSuggestion))
	add("PreconditionalDeleteWithOnlySuggestionPass", plain(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass))
	add("DeleteWithConflictAndMissingExpectedTransformOrDecodeError", func(f *fixture) {
		suite.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError(f.ctx, f.t, f, f.codec.isFailing.Store)
	})
	add("DeleteExpectedTransformError", func(f *fixture) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(f.ctx, f.t, f, f.transformer.isFailing.Store)
	})
	add("DeleteExpectedDecodeError", func(f *fixture) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(f.ctx, f.t, f, f.codec.isFailing.Store)
	})
	add("DeleteWithSuggestionAndMissingExpectedTransformOrDecodeError", func(f *fixture) {
		suite.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(f.ctx, f.t, f)
	})
}

func addReads() {
	add("Get", plain(suite.RunTestGet))
	addListing("List", func(f *fixture) { suite.RunTestList(f.ctx, f.t, f, f.compact, false, f.lists) })
	addListing("ConsistentList", func(f *fixture) {
		suite.RunTestConsistentList(f.ctx, f.t, f, f.increaseRevision, false, true, false)
	})
	add("GetListNonRecursive", func(f *fixture) { suite.RunTestGetListNonRecursive(f.ctx, f.t, f.increaseRevision, f) })
	addListing("GetListRecursivePrefix", plain(suite.RunTestGetListRecursivePrefix))
	add("GetListWithErrorAggregation", func(f *fixture) {
		f.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(f.Interface, pods)
		suite.RunTestGetListWithErrorAggregation(f.ctx, f.t, f, corruptObjectError())
	})
	addWith("GetListWithoutErrorAggregation", gates{features.AllowUnsafeMalformedObjectDeletion: false}, func(f *fixture) {
		suite.RunTestGetListWithoutErrorAggregation(f.ctx, f.t, f, corruptObjectError())
	})
	add("ListContinuation", func(f *fixture) { suite.RunTestListContinuation(f.ctx, f.t, f, f.checkReads) })
	add("ListPaginationRareObject", func(f *fixture) { suite.RunTestListPaginationRareObject(f.ctx, f.t, f, f.checkReads) })
	add("ListContinuationWithFilter", func(f *fixture) { suite.RunTestListContinuationWithFilter(f.ctx, f.t, f, f.checkReads) })
	add("ListInconsistentContinuation", func(f *fixture) { suite.RunTestListInconsistentContinuation(f.ctx, f.t, f, f.compact) })
	addListing("ListResourceVersionMatch", prefixed(suite.RunTestListResourceVersionMatch))
	add("ListPaging", plain(suite.RunTestListPaging))
	addListing("NamespaceScopedList", plain(suite.RunTestNamespaceScopedList))
	add("Stats", func(f *fixture) { suite.RunTestStats(f.ctx, f.t, f, f.codec, f.transformer, false) })
	add("StatsWithSizes", func(f *fixture) {
		must(f.t, f.EnableResourceSizeEstimation(f.keys))
		suite.RunTestStats(f.ctx, f.t, f, f.codec, f.transformer, true)
	})
}

// Registers the watch tests. RunTestOptionalWatchBookmarksWithCorrectResourceVersion is omitted,
// because only the watch cache sends such bookmarks.
func addWatches() {
	add("Watch", plain(suite.RunTestWatch))
	add("WatchFromZero", func(f *fixture) { suite.RunTestWatchFromZero(f.ctx, f.t, f, f.compact) })
	add("WatchFromNonZero", plain(suite.RunTestWatchFromNonZero))
	add("DeleteTriggerWatch", plain(suite.RunTestDeleteTriggerWatch))
	add("DelayedWatchDelivery", plain(suite.RunTestDelayedWatchDelivery))
	add("WatchError", prefixed(suite.RunTestWatchError))
	add("WatchWithUnsafeDelete", func(f *fixture) { suite.RunTestWatchWithUnsafeDelete(f.ctx, f.t, f, corruptObjectError()) })
	add("WatchContextCancel", plain(suite.RunTestWatchContextCancel))
	add("WatcherTimeout", plain(suite.RunTestWatcherTimeout))
	add("WatchDeleteEventObjectHaveLatestRV", plain(suite.RunTestWatchDeleteEventObjectHaveLatestRV))
	add("WatchInitializationSignal", plain(suite.RunTestWatchInitializationSignal))
	add("ProgressNotify", func(f *fixture) { suite.RunOptionalTestProgressNotify(f.ctx, f.t, f, f.increaseRevision) })
	add("ClusterScopedWatch", plain(suite.RunTestClusterScopedWatch))
	add("NamespaceScopedWatch", plain(suite.RunTestNamespaceScopedWatch))
	add("WatchDispatchBookmarkEvents", func(f *fixture) { suite.RunTestWatchDispatchBookmarkEvents(f.ctx, f.t, f, false) })
	add("SendInitialEventsBackwardCompatibility", plain(suite.RunSendInitialEventsBackwardCompatibility))
	addListing("WatchSemantics", plain(suite.RunWatchSemantics))
	addListing("WatchSemanticInitialEventsExtended", plain(suite.RunWatchSemanticInitialEventsExtended))
	addListing("WatchListMatchSingle", plain(suite.RunWatchListMatchSingle))
	add("WatchErrorIsBlockingFurtherEvents", prefixed(suite.RunWatchErrorIsBlockingFurtherEvents))
}

func main() {
	addWrites()
	addDeletes()
	addReads()
	addWatches()
	testing.Main(regexp.MatchString, tests, nil, nil)
}
