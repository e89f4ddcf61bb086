// This program uses etcd as an ordinary application does, and reports what it saw.
//
// Usage: client observe|flood CA CERT KEY ENDPOINT...
//
// With observe, it prints "ready" when it has connected. It then starts requests at a fixed rate,
// and neither waits for them nor retries them. When standard input is closed, it prints a JSON
// report. With flood, it writes at full speed for a short time, and prints the writes per second.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	key       = "bench/client"
	interval  = 100 * time.Millisecond // between two writes, and between two reads
	deadline  = 10 * time.Second       // for each request; etcd's own timeout is 7 s
	leaseTTL  = 5                      // seconds
	eventWait = 60 * time.Second       // for the last events to arrive
	floodTime = 15 * time.Second
	writers   = 16 // concurrent requests in a flood
	maxRun    = time.Hour
)

type report struct {
	Requests   int      `json:"requests"`
	Errors     []string `json:"errors"`
	Slowest    float64  `json:"slowest"` // seconds
	LostLeases int      `json:"lost_leases"`
	LostEvents int      `json:"lost_events"`
}

type application struct {
	client *clientv3.Client

	mutex   sync.Mutex // guards the fields below
	report  report
	written []int64 // the revisions of acknowledged writes
	watched map[int64]bool
}

func (a *application) update(change func()) {
	a.mutex.Lock()
	defer a.mutex.Unlock()
	change()
}

func (a *application) write(ctx context.Context) error {
	response, err := a.client.Put(ctx, key, strings.Repeat("v", 1024))
	if err == nil {
		a.update(func() { a.written = append(a.written, response.Header.Revision) })
	}
	return err
}

func (a *application) read(ctx context.Context) error {
	_, err := a.client.Get(ctx, key)
	return err
}

func (a *application) measure(request func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	began := time.Now()
	err := request(ctx)
	seconds := time.Since(began).Seconds()
	a.update(func() {
		a.report.Requests++
		a.report.Slowest = max(a.report.Slowest, seconds)
		if err != nil {
			a.report.Errors = append(a.report.Errors, began.Format(time.TimeOnly)+" "+err.Error())
		}
	})
}

// holdLease keeps a lease alive, and replaces it whenever the client library reports it as lost.
func (a *application) holdLease(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(interval) {
		lease, err := a.client.Grant(ctx, leaseTTL)
		if err != nil {
			continue
		}
		renewals, err := a.client.KeepAlive(ctx, lease.ID)
		check(err)
		for range renewals {
		}
		if ctx.Err() == nil {
			a.update(func() { a.report.LostLeases++ })
		}
	}
}

func (a *application) watch(first int64) {
	for response := range a.client.Watch(context.Background(), key, clientv3.WithRev(first)) {
		for _, event := range response.Events {
			a.update(func() { a.watched[event.Kv.ModRevision] = true })
		}
	}
}

func (a *application) countMissingEvents() (missing int) {
	a.update(func() {
		for _, revision := range a.written {
			if !a.watched[revision] {
				missing++
			}
		}
	})
	return missing
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	files := transport.TLSInfo{TrustedCAFile: os.Args[2], CertFile: os.Args[3], KeyFile: os.Args[4]}
	tls, err := files.ClientConfig()
	check(err)
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[5:], TLS: tls, Logger: zap.NewNop()})
	check(err)
	if os.Args[1] == "flood" {
		flood(client)
	} else {
		observe(client)
	}
}

func flood(client *clientv3.Client) {
	ctx, stop := context.WithTimeout(context.Background(), floodTime)
	defer stop()
	var count atomic.Int64
	for range writers {
		go func() {
			for ctx.Err() == nil {
				if _, err := client.Put(ctx, key, "v"); err == nil {
					count.Add(1)
				}
			}
		}()
	}
	<-ctx.Done()
	fmt.Println(float64(count.Load()) / floodTime.Seconds())
}

func observe(client *clientv3.Client) {
	ctx, stop := context.WithTimeout(context.Background(), maxRun)
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	first, err := client.Get(ctx, key)
	check(err)

	a := &application{client: client, report: report{Errors: []string{}}, watched: map[int64]bool{}}
	go a.watch(first.Header.Revision + 1)
	go a.holdLease(ctx)
	fmt.Println("ready")
	var requests sync.WaitGroup
	for ticks := time.Tick(interval); ctx.Err() == nil; <-ticks {
		requests.Go(func() { a.measure(a.write) })
		requests.Go(func() { a.measure(a.read) })
	}
	requests.Wait()
	for until := time.Now().Add(eventWait); a.countMissingEvents() > 0 && time.Now().Before(until); {
		time.Sleep(interval)
	}
	missing := a.countMissingEvents()
	a.update(func() {
		a.report.LostEvents = missing
		check(json.NewEncoder(os.Stdout).Encode(a.report))
	})
}
