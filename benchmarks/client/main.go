// This program uses etcd as a busy application does, and reports what it saw.
//
// Usage: client [FLAG...] CA CERT KEY ENDPOINT...
//
// It prints "ready" when it has connected. It then starts requests at fixed rates, and neither
// waits for them nor retries them. For each line of standard input, it prints a JSON report on the
// requests since the previous line. It exits when standard input is closed.
//
// With -flood, it writes at full speed instead, and prints the writes per second.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	deadline      = 10 * time.Second // for each request; etcd's own timeout is 7 s
	tick          = 20 * time.Millisecond
	coldKeys      = 5000
	heldLeases    = 10
	leaseTTL      = 5                // seconds
	lateRenewal   = 4 * time.Second  // a longer gap between two renewals is logged
	eventWait     = 60 * time.Second // for the last events to arrive
	termWait      = 2 * time.Second  // from a failure until a response shows the new raft term
	compactionGap = 5 * time.Minute
	floodWriters  = 16
	maxRun        = 2 * time.Hour
)

var (
	writeRate = flag.Int("writes", 0, "writes per second")
	readRate  = flag.Int("reads", 0, "linearizable reads per second")
	watchers  = flag.Int("watchers", 1, "number of hot keys, each of which has a watcher")
	floodTime = flag.Duration("flood", 0, "time for which to write at full speed")
)

// The fields are described in go_client.py.
type report struct {
	Seconds      float64  `json:"seconds"`
	Requests     int      `json:"requests"`
	LeaderErrors []string `json:"leader_errors"`
	OtherErrors  []string `json:"other_errors"`
	P99          float64  `json:"p99"`
	Slowest      float64  `json:"slowest"`
	LostLeases   int64    `json:"lost_leases"`
	LostEvents   int64    `json:"lost_events"`
}

type failure struct {
	began, ended time.Time
	err          error
}

// A period holds the requests that began between two reports.
type period struct {
	began     time.Time
	running   sync.WaitGroup
	latencies []float64
	failures  []failure
}

type request func(context.Context) error

type application struct {
	client                 *clientv3.Client
	lostLeases, lostEvents atomic.Int64

	mutex     sync.Mutex // guards the fields below, and the slices of each period
	period    *period
	revision  int64
	term      uint64
	elections []time.Time // when a response first showed each new term
	written   []int64     // the revision of each hot key's last acknowledged write
	watched   []int64     // the revision of each hot key's last event
}

func (a *application) locked(work func()) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	work()
}

func hotKey(number int) string { return fmt.Sprint("bench/hot/", number) }
func coldKey() string          { return fmt.Sprint("bench/cold/", rand.N(coldKeys)) }

// newValue returns 1 KiB that compresses about as well as a document.
func newValue() string {
	value := make([]byte, 1024)
	for i := range len(value) / 4 {
		value[i] = byte(rand.Uint32())
	}
	return string(value)
}

func (a *application) recordHeader(header *etcdserverpb.ResponseHeader) {
	a.locked(func() {
		if a.term != 0 && header.RaftTerm > a.term {
			a.elections = append(a.elections, time.Now())
		}
		a.term, a.revision = max(a.term, header.RaftTerm), max(a.revision, header.Revision)
	})
}

func (a *application) put(ctx context.Context, key string, options ...clientv3.OpOption) (int64, error) {
	response, err := a.client.Put(ctx, key, newValue(), options...)
	if err != nil {
		return 0, err
	}
	a.recordHeader(response.Header)
	return response.Header.Revision, nil
}

// write puts a hot key (80%), a cold key (18%), or a new key with a lease that is left to expire.
func (a *application) write(ctx context.Context) error {
	switch percent := rand.N(100); {
	case percent < 80:
		number := rand.N(*watchers)
		revision, err := a.put(ctx, hotKey(number))
		a.locked(func() { a.written[number] = max(a.written[number], revision) })
		return err
	case percent < 98:
		_, err := a.put(ctx, coldKey())
		return err
	default:
		lease, err := a.client.Grant(ctx, int64(deadline.Seconds()))
		if err == nil {
			_, err = a.put(ctx, fmt.Sprint("bench/leased/", lease.ID), clientv3.WithLease(lease.ID))
		}
		return err
	}
}

func (a *application) read(ctx context.Context) error {
	_, err := a.client.Get(ctx, hotKey(rand.N(*watchers)))
	return err
}

func (a *application) start(send request) {
	a.locked(func() {
		current, began := a.period, time.Now()
		current.running.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), deadline)
			defer cancel()
			err := send(ctx)
			a.locked(func() {
				current.latencies = append(current.latencies, time.Since(began).Seconds())
				if err != nil {
					current.failures = append(current.failures, failure{began, time.Now(), err})
				}
			})
		})
	})
}

// repeat starts requests at a rate. If this program is delayed, it catches up.
func (a *application) repeat(send request, perSecond int) {
	began, count := time.Now(), 0.0
	for range time.Tick(tick) {
		for ; count < time.Since(began).Seconds()*float64(perSecond); count++ {
			a.start(send)
		}
	}
}

// compact discards the history from before the previous round, as Kubernetes does.
func (a *application) compact() {
	for {
		var revision int64
		a.locked(func() { revision = a.revision })
		time.Sleep(compactionGap)
		a.start(func(ctx context.Context) error {
			if _, err := a.client.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
				return err
			}
			return nil
		})
	}
}

// holdLease keeps a lease alive, and replaces it whenever the client library reports it as lost.
func (a *application) holdLease() {
	for ; ; time.Sleep(tick) {
		lease, err := a.client.Grant(context.Background(), leaseTTL)
		if err != nil {
			continue
		}
		renewals, err := a.client.KeepAlive(context.Background(), lease.ID)
		check(err)
		renewed := time.Now()
		for range renewals {
			if gap := time.Since(renewed); gap > lateRenewal {
				log.Printf("A lease was renewed only after %.1f s", gap.Seconds())
			}
			renewed = time.Now()
		}
		log.Printf("Lost a lease %.1f s after its last renewal", time.Since(renewed).Seconds())
		a.lostLeases.Add(1)
	}
}

// watch counts the versions of a hot key that its watch skips. If etcd cancels the watch,
// countLateWatchers finds that.
func (a *application) watch(number int, revision, version int64) {
	for response := range a.client.Watch(context.Background(), hotKey(number), clientv3.WithRev(revision+1)) {
		if err := response.Err(); err != nil {
			log.Printf("Lost a watch: %v", err)
		}
		for _, event := range response.Events {
			if skipped := event.Kv.Version - version - 1; skipped > 0 {
				log.Printf("Lost %d events before revision %d", skipped, event.Kv.ModRevision)
				a.lostEvents.Add(skipped)
			}
			version = event.Kv.Version
			a.locked(func() { a.watched[number] = event.Kv.ModRevision })
		}
	}
}

// countLateWatchers returns how many watchers do not receive the writes so far within eventWait.
func (a *application) countLateWatchers() (late int64) {
	var written []int64
	a.locked(func() { written = slices.Clone(a.written) })
	for until := time.Now().Add(eventWait); ; time.Sleep(tick) {
		late = 0
		a.locked(func() {
			for number, revision := range written {
				if a.watched[number] < revision {
					late++
				}
			}
		})
		if late == 0 || time.Now().After(until) {
			return late
		}
	}
}

func (a *application) wasInFlightAtElection(failed failure) (found bool) {
	latest := failed.ended.Add(termWait)
	time.Sleep(time.Until(latest))
	a.locked(func() {
		found = slices.ContainsFunc(a.elections, func(at time.Time) bool {
			return at.After(failed.began) && at.Before(latest)
		})
	})
	return found
}

func (a *application) endPeriod() report {
	var ended *period
	a.locked(func() { ended, a.period = a.period, &period{began: time.Now()} })
	result := report{Seconds: time.Since(ended.began).Seconds(), LeaderErrors: []string{}, OtherErrors: []string{}}
	ended.running.Wait()
	slices.Sort(ended.latencies)
	if result.Requests = len(ended.latencies); result.Requests > 0 {
		result.P99, result.Slowest = ended.latencies[result.Requests*99/100], slices.Max(ended.latencies)
	}
	for _, failed := range ended.failures {
		list := &result.OtherErrors
		if a.wasInFlightAtElection(failed) {
			list = &result.LeaderErrors
		}
		*list = append(*list, failed.began.Format("15:04:05.000 ")+failed.err.Error())
	}
	result.LostEvents = a.countLateWatchers() + a.lostEvents.Swap(0)
	result.LostLeases = a.lostLeases.Swap(0)
	return result
}

func observe(client *clientv3.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), eventWait)
	defer cancel()
	first, err := client.Get(ctx, "bench/hot/", clientv3.WithPrefix())
	check(err)
	versions := map[string]int64{}
	for _, pair := range first.Kvs {
		versions[string(pair.Key)] = pair.Version
	}
	a := &application{client: client, period: &period{began: time.Now()}}
	a.written, a.watched = make([]int64, *watchers), make([]int64, *watchers)
	a.recordHeader(first.Header)
	for number := range *watchers {
		go a.watch(number, first.Header.Revision, versions[hotKey(number)])
	}
	for range heldLeases {
		go a.holdLease()
	}
	go a.repeat(a.write, *writeRate)
	go a.repeat(a.read, *readRate)
	go a.compact()
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		check(json.NewEncoder(os.Stdout).Encode(a.endPeriod()))
	}
}

func flood(client *clientv3.Client) {
	ctx, stop := context.WithTimeout(context.Background(), *floodTime)
	defer stop()
	var count atomic.Int64
	for range floodWriters {
		go func() {
			for ctx.Err() == nil {
				if _, err := client.Put(ctx, coldKey(), "v"); err == nil {
					count.Add(1)
				}
			}
		}()
	}
	<-ctx.Done()
	fmt.Println(float64(count.Load()) / floodTime.Seconds())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime)
	debug.SetGCPercent(800) // This program shares its cores with the members.
	time.AfterFunc(maxRun, func() { log.Fatal("the client has run for too long") })
	files := transport.TLSInfo{TrustedCAFile: flag.Arg(0), CertFile: flag.Arg(1), KeyFile: flag.Arg(2)}
	tls, err := files.ClientConfig()
	check(err)
	client, err := clientv3.New(clientv3.Config{Endpoints: flag.Args()[3:], TLS: tls, Logger: zap.NewNop()})
	check(err)
	if *floodTime > 0 {
		flood(client)
	} else {
		observe(client)
	}
}
