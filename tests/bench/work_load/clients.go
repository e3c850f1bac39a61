// The kinds of clients. Each function opens one client, and returns its unit of work.

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A connection fails this long after the planned end of its job, so that a stalled proxy cannot block the benchmark.
const overtimeMax = 2 * time.Minute

// http1 sends requests on one connection.
func http1(job *job) unit {
	conn := job.dial("http/1.1")
	reader := bufio.NewReaderSize(conn, 16<<10)
	return func() int {
		request := job.anyRequest()
		return request.verify(exchange(conn, reader, request))
	}
}

// connection sends each request on a new connection.
func connection(job *job) unit {
	return func() int {
		conn, request := job.dial("http/1.1"), job.anyRequest()
		defer conn.Close()
		return request.verify(exchange(conn, bufio.NewReader(conn), request))
	}
}

// websocket sends a message, and waits for its echo.
func websocket(job *job) unit {
	conn, request := job.dial("http/1.1"), job.anyRequest()
	reader := bufio.NewReader(conn)
	request.verifyHead(exchange(conn, reader, request), http.StatusSwitchingProtocols)
	message := request.body[:messageBytes]
	// With a masking key of zeros, the payload stays as it is.
	frame := append([]byte{textFrame, masked | messageBytes, 0, 0, 0, 0}, message...)
	expected := append([]byte{textFrame, messageBytes}, message...)
	echo := make([]byte, len(expected))
	return func() int {
		must(conn.Write(frame))
		must(io.ReadFull(reader, echo))
		request.verifyBody(echo, expected)
		return messageBytes
	}
}

// events reads one event of an endless stream.
func events(job *job) unit {
	conn, request := job.dial("http/1.1"), job.anyRequest()
	response := exchange(conn, bufio.NewReader(conn), request)
	request.verifyHead(response, http.StatusOK)
	expected := event(request.body)
	received := make([]byte, len(expected))
	return func() int {
		must(io.ReadFull(response.Body, received))
		request.verifyBody(received, expected)
		return len(received)
	}
}

// http2 sends requests on one connection.
func http2(job *job) unit {
	conn := job.dialHTTP2()
	return func() int {
		request := job.anyRequest()
		return request.verify(must(conn.RoundTrip(job.message(request, http.MethodGet, nil))))
	}
}

// grpc makes unary calls, whose response echoes the request.
func grpc(job *job) unit {
	conn, request := job.dialHTTP2(), job.anyRequest()
	message := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request.body))), request.body...)
	return func() int {
		// Like other gRPC clients, this one sends no Content-Length.
		response := must(conn.RoundTrip(job.message(request, http.MethodPost, io.NopCloser(bytes.NewReader(message)))))
		defer response.Body.Close()
		request.verifyHead(response, http.StatusOK)
		request.verifyBody(must(io.ReadAll(response.Body)), message)
		if response.Trailer.Get("Grpc-Status") != "0" {
			log.Fatalf("%s: the call has failed: %v", request.Path, response.Trailer)
		}
		return len(message)
	}
}

// page is one visit: a new connection, the first request, and then all others at once.
// Each "{random}" in the cookies gets a value that lasts for the visit.
func page(job *job) unit {
	return func() int {
		conn := job.dialHTTP2()
		defer conn.Close()
		cookies := job.Requests[0].Headers["cookie"]
		for strings.Contains(cookies, "{random}") {
			cookies = strings.Replace(cookies, "{random}", rand.Text(), 1)
		}
		var received atomic.Int64
		fetch := func(request *request) {
			message := job.message(request, http.MethodGet, nil)
			message.Header.Set("Cookie", cookies)
			received.Add(int64(request.verify(must(conn.RoundTrip(message)))))
		}
		fetch(job.Requests[0])
		var group sync.WaitGroup
		for _, request := range job.Requests[1:] {
			group.Go(func() { fetch(request) })
		}
		group.Wait()
		return int(received.Load())
	}
}

func exchange(conn net.Conn, reader *bufio.Reader, request *request) *http.Response {
	must(conn.Write(request.head))
	return must(http.ReadResponse(reader, nil))
}

func (job *job) message(request *request, method string, body io.Reader) *http.Request {
	scheme := "https://"
	if job.Authority == "" {
		scheme = "http://"
	}
	message := must(http.NewRequest(method, scheme+job.Host+request.Path, body))
	for name, value := range request.Headers {
		message.Header.Set(name, value)
	}
	return message
}

// dial connects to the proxy. With TLS, every handshake is a full one, and all proxies get the same key exchange.
func (job *job) dial(protocol string) net.Conn {
	conn := must(net.Dial("tcp", job.Address))
	check(conn.SetDeadline(time.Now().Add(seconds(job.Seconds) + overtimeMax)))
	if job.Authority == "" {
		return conn
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(job.Authority)))
	encrypted := tls.Client(conn, &tls.Config{
		RootCAs: roots, ServerName: job.Host, NextProtos: []string{protocol},
		MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{tls.X25519},
	})
	check(encrypted.Handshake())
	if protocol == "h2" && encrypted.ConnectionState().NegotiatedProtocol != protocol {
		log.Fatal("the proxy does not offer HTTP/2")
	}
	return encrypted
}

func (job *job) dialHTTP2() *http.ClientConn {
	dial := func(context.Context, string, string) (net.Conn, error) { return job.dial("h2"), nil }
	transport := &http.Transport{Protocols: new(http.Protocols), DialContext: dial, DialTLSContext: dial, DisableCompression: true}
	if job.Authority == "" {
		transport.Protocols.SetUnencryptedHTTP2(true)
		return must(transport.NewClientConn(context.Background(), "http", job.Address))
	}
	transport.Protocols.SetHTTP2(true)
	return must(transport.NewClientConn(context.Background(), "https", job.Address))
}
