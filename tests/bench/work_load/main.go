// The backend and the clients of tests/bench/work.
//
//	work_load backend PORT SITE    serves the files of the directory SITE
//	work_load clients JOB          runs the job in a JSON file, and exits with 1 at the first wrong response
//
// The clients connect, do one unit of work each, and print "ready". After a line on standard input, they work for the job's
// duration, and print the number of units and of received body bytes. They stay connected until standard input ends. So the
// caller can measure the work without the setup of its connections.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

type job struct {
	Kind        string
	Address     string
	Host        string
	Authority   string // The file with the server's certificate. Without it, clients use cleartext.
	Connections int
	Streams     int     // Concurrent units on each connection.
	Rate        float64 // Units a second of all clients, at random times. With 0, each client works without a pause.
	Seconds     float64
	Requests    []*request
}

// A unit does one unit of work, verifies the response, and returns the number of body bytes as they were received.
type unit func() int

var kinds = map[string]func(*job) unit{
	"http1": http1, "connection": connection, "websocket": websocket, "events": events,
	"http2": http2, "grpc": grpc, "page": page,
}

func main() {
	log.SetFlags(0)
	switch {
	case len(os.Args) == 4 && os.Args[1] == "backend":
		serve(os.Args[2], os.Args[3])
	case len(os.Args) == 3 && os.Args[1] == "clients":
		var job job
		check(json.Unmarshal(must(os.ReadFile(os.Args[2])), &job))
		job.run()
	default:
		log.Fatal("usage: work_load backend PORT SITE | work_load clients JOB")
	}
}

func (job *job) run() {
	for _, request := range job.Requests {
		request.prepare(job.Host)
	}
	var units, received atomic.Int64
	count := func(work unit) {
		received.Add(int64(work()))
		units.Add(1)
	}
	// The backend sets the pace of events, so their clients read all the time.
	isPushed := job.Kind == "events"
	clients := make([]unit, job.Connections)
	for index := range clients {
		work := kinds[job.Kind](job)
		clients[index] = work
		if isPushed {
			go func() {
				for {
					count(work)
				}
			}()
		} else {
			work()
		}
	}
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	if _, err := input.ReadString('\n'); err != nil {
		return
	}
	units.Store(0)
	received.Store(0)
	end := time.Now().Add(seconds(job.Seconds))
	if isPushed {
		time.Sleep(time.Until(end))
	} else {
		job.drive(clients, end, count)
	}
	fmt.Println(units.Load(), received.Load())
	must(io.Copy(io.Discard, input))
}

// drive lets the clients work until end, and returns when their last units are complete.
func (job *job) drive(clients []unit, end time.Time, count func(unit)) {
	var group sync.WaitGroup
	for _, work := range clients {
		for range job.Streams {
			group.Go(func() {
				for next := time.Now().Add(job.pause()); next.Before(end) && time.Now().Before(end); next = next.Add(job.pause()) {
					time.Sleep(time.Until(next))
					count(work)
				}
			})
		}
	}
	group.Wait()
}

// pause returns the time between the starts of two units of one client. Together, they form a Poisson process.
func (job *job) pause() time.Duration {
	if job.Rate == 0 {
		return 0
	}
	return seconds(rand.ExpFloat64() * float64(job.Connections*job.Streams) / job.Rate)
}

func (job *job) anyRequest() *request {
	return job.Requests[rand.IntN(len(job.Requests))]
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
