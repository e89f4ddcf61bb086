// This program sends etcd a fixed amount of one kind of work, as fast as etcd takes it.
//
// Usage: serving_client -workload NAME -count N -value BYTES CA CERT KEY ENDPOINT...
//
// It connects, writes the keys that the workload needs, and prints "ready". After a line on
// standard input it does the work, and prints the 99th percentile of its latencies in seconds.
// When standard input is closed, it deletes its keys and their history. Any failure ends it.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	prefix      = "serving/"
	keys        = 512 // a list returns all of them
	clients     = 4   // each has one connection to each member
	concurrency = 64
	listers     = 8
	watchers    = 50
	writers     = 8 // of the watched keys
	maxRun      = 10 * time.Minute
)

var (
	workload  = flag.String("workload", "put", "put, transaction, get, list or watch")
	count     = flag.Int("count", 1000, "number of requests, or of events over all watchers")
	valueSize = flag.Int("value", 256, "bytes in a value, at least 8")
	ctx       = context.Background()
	started   = time.Now()
)

type bench struct {
	clients   []*clientv3.Client
	value     string
	revisions [keys]int64 // of each key's last write

	mutex     sync.Mutex // guards latencies
	latencies []time.Duration
}

func key(number int) string { return fmt.Sprintf("%s%04d", prefix, number%keys) }

// send calls request with each number below total. Worker w gets the numbers w, w+workers and so
// on. The number of workers divides the number of keys, so no two workers share a key.
func (b *bench) send(total, workers int, request func(*clientv3.Client, int)) {
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			for number := worker; number < total; number += workers {
				request(b.clients[worker%clients], number)
			}
		})
	}
	running.Wait()
}

func (b *bench) record(latency time.Duration) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	b.latencies = append(b.latencies, latency)
}

// timed returns work that sends all requests and records their latencies.
func (b *bench) timed(workers int, request func(*clientv3.Client, int)) func() {
	return func() {
		b.send(*count, workers, func(client *clientv3.Client, number int) {
			began := time.Now()
			request(client, number)
			b.record(time.Since(began))
		})
	}
}

func (b *bench) put(client *clientv3.Client, number int) {
	b.revisions[number%keys] = must(client.Put(ctx, key(number), b.value)).Header.Revision
}

// update writes a key only if it is unchanged, as the Kubernetes API server does.
func (b *bench) update(client *clientv3.Client, number int) {
	name := key(number)
	unchanged := clientv3.Compare(clientv3.ModRevision(name), "=", b.revisions[number%keys])
	transaction := client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(name, b.value))
	response := must(transaction.Else(clientv3.OpGet(name)).Commit())
	if !response.Succeeded {
		log.Fatalf("another client wrote %s", name)
	}
	b.revisions[number%keys] = response.Header.Revision
}

func read(client *clientv3.Client, name string, expected int, options ...clientv3.OpOption) {
	if found := len(must(client.Get(ctx, name, options...)).Kvs); found != expected {
		log.Fatalf("%s has %d keys, not %d", name, found, expected)
	}
}

// watch opens each watcher's own stream, and returns work that ends when all have every event.
// A value begins with the time of its write, from which the watcher takes the event's latency.
func (b *bench) watch() func() {
	writes := *count / watchers
	var watching sync.WaitGroup
	for number := range watchers {
		watcher := clientv3.NewWatcher(b.clients[number%clients])
		responses := watcher.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		<-responses
		watching.Go(func() {
			defer watcher.Close()
			for seen := 0; seen < writes; {
				response, open := <-responses
				if !open || response.Err() != nil {
					log.Fatalf("a watch ended: %v", response.Err())
				}
				for _, event := range response.Events {
					written := time.Duration(binary.BigEndian.Uint64(event.Kv.Value))
					b.record(time.Since(started) - written)
				}
				seen += len(response.Events)
			}
		})
	}
	return func() {
		b.send(writes, writers, func(client *clientv3.Client, number int) {
			stamp := binary.BigEndian.AppendUint64(nil, uint64(time.Since(started)))
			must(client.Put(ctx, key(number), string(stamp)+b.value[len(stamp):]))
		})
		watching.Wait()
	}
}

func (b *bench) prepare() func() {
	b.send(keys, concurrency, b.put)
	switch *workload {
	case "put":
		return b.timed(concurrency, b.put)
	case "transaction":
		return b.timed(concurrency, b.update)
	case "get":
		return b.timed(concurrency, func(client *clientv3.Client, number int) {
			read(client, key(number), 1)
		})
	case "list":
		return b.timed(listers, func(client *clientv3.Client, _ int) {
			read(client, prefix, keys, clientv3.WithPrefix())
		})
	case "watch":
		return b.watch()
	}
	log.Fatalf("there is no workload %q", *workload)
	return nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	flag.Parse()
	debug.SetGCPercent(800) // This program shares its cores with the members.
	time.AfterFunc(maxRun, func() { log.Fatal("the client has run for too long") })
	files := transport.TLSInfo{TrustedCAFile: flag.Arg(0), CertFile: flag.Arg(1), KeyFile: flag.Arg(2)}
	config := clientv3.Config{Endpoints: flag.Args()[3:], TLS: must(files.ClientConfig()), Logger: zap.NewNop()}
	value := make([]byte, *valueSize)
	rand.Read(value)
	b := &bench{value: string(value)}
	for range clients {
		b.clients = append(b.clients, must(clientv3.New(config)))
	}
	work := b.prepare()
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	must(input.ReadString('\n'))
	work()
	slices.Sort(b.latencies)
	fmt.Println(b.latencies[len(b.latencies)*99/100].Seconds())
	must(io.Copy(io.Discard, input))
	deleted := must(b.clients[0].Delete(ctx, prefix, clientv3.WithPrefix()))
	must(b.clients[0].Compact(ctx, deleted.Header.Revision, clientv3.WithCompactPhysical()))
}
