// controller-runtime-controller is the controller of `make bench ARGS=controller` on controller-runtime. It does the same work, and
// prints the same lines, as tools/bench/src/controller/reconciler.rs.
//
// Two settings differ from the defaults, and give it its quickest hand-over: a standby fills its cache and its queue
// (EnableWarmup), and a leader releases its Lease on SIGTERM (LeaderElectionReleaseOnCancel).
//
// When its standard input is closed, the process that started it is gone, and it exits without a release.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

// controller-runtime adds the flag -kubeconfig.
var (
	namespace = flag.String("namespace", "default", "the Lease's namespace")
	lease     = flag.String("lease", "", "the Lease's name")
	id        = flag.String("id", "", "the name of this process in its output")
	objects   = flag.Int("objects", 0, "the number N of ConfigMaps in the namespace objects-N")
)

func main() {
	flag.Parse()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(3)
	}()
	ctrl.SetLogger(zap.New())
	must(run(ctrl.SetupSignalHandler()))
}

func run(ctx context.Context) error {
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		LeaderElection:                true,
		LeaderElectionNamespace:       *namespace,
		LeaderElectionID:              *lease,
		LeaderElectionReleaseOnCancel: true,
		Cache:                         cache.Options{DefaultNamespaces: map[string]cache.Config{fmt.Sprint("objects-", *objects): {}}},
		Metrics:                       metrics.Options{BindAddress: "0"},
	})
	if err != nil {
		return err
	}
	err = ctrl.NewControllerManagedBy(manager).
		For(&corev1.ConfigMap{}).
		WithOptions(controller.Options{MaxConcurrentReconciles: 16, EnableWarmup: new(true)}).
		Complete(reconcile.Func(work))
	if err != nil {
		return err
	}
	go reportFullCache(ctx, manager.GetCache())
	go func() {
		<-manager.Elected()
		report("elected")
	}()
	return manager.Start(ctx)
}

var first sync.Once

func work(_ context.Context, request reconcile.Request) (reconcile.Result, error) {
	first.Do(func() { report("effect") })
	if request.Name == "object-new" {
		report("noticed")
	}
	if request.Name != "object-0" {
		return reconcile.Result{}, nil
	}
	time.Sleep(20 * time.Millisecond)
	report("effect")
	return reconcile.Result{RequeueAfter: time.Nanosecond}, nil
}

// The list fails until the manager has started the cache.
func reportFullCache(ctx context.Context, cached cache.Cache) {
	var all corev1.ConfigMapList
	for cached.List(ctx, &all) != nil || len(all.Items) < *objects {
		time.Sleep(100 * time.Millisecond)
	}
	report("ready")
}

// report prints a line with the time of CLOCK_BOOTTIME, which all processes of a machine share.
func report(event string) {
	var now unix.Timespec
	must(unix.ClockGettime(unix.CLOCK_BOOTTIME, &now))
	must(json.NewEncoder(os.Stdout).Encode(map[string]any{"at": now.Nano(), "event": event, "id": *id}))
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "controller-runtime-controller:", err)
		os.Exit(1)
	}
}
