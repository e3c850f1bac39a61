// The application behind all proxies. It speaks HTTP/1.1 and HTTP/2 in cleartext, and compresses nothing.

package main

import (
	"crypto/rand"
	"crypto/sha1"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// A WebSocket message is short enough for a frame without an extended length.
	messageBytes    = 120
	textFrame       = 0x81
	masked          = 0x80
	websocketGUID   = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
	eventsPerSecond = 30
	securityPolicy  = "default-src 'self'; script-src 'self' https://js.payments.example; img-src 'self' data: https:; frame-ancestors 'none'"
)

var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript", ".css": "text/css", ".json": "application/json",
	".webp": "image/webp", ".woff2": "font/woff2", ".bin": "application/octet-stream",
}

// counters are the response to /counters.
type counters struct {
	Assets          int     `json:"assets"` // Requests for cacheable files.
	Checks          int     `json:"checks"`
	Checked         int     `json:"checked"`   // Addresses that have got a check.
	Intervals       int     `json:"intervals"` // Checks that followed another one of the same address.
	IntervalSeconds float64 `json:"interval_seconds"`
}

type backend struct {
	small []byte

	lock      sync.Mutex
	counters  counters
	lastCheck map[string]time.Time
}

// serve listens on all addresses of its network namespace, so that it can stand for many backends.
func serve(port, directory string) {
	site := os.DirFS(directory)
	backend := &backend{small: must(fs.ReadFile(site, "small.json")), lastCheck: map[string]time.Time{}}
	routes := http.NewServeMux()
	check(fs.WalkDir(site, ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			routes.Handle("/"+name, backend.file(name, must(fs.ReadFile(site, name))))
		}
		return err
	}))
	routes.HandleFunc("/", backend.anything)
	routes.HandleFunc("/auth", authorize)
	routes.HandleFunc("/events", backend.events)
	routes.HandleFunc("/socket", echoMessages)
	routes.HandleFunc("/bench.Echo/Call", echoCall)
	routes.HandleFunc("/healthz", backend.countCheck)
	routes.HandleFunc("/counters", backend.report)
	server := http.Server{Addr: ":" + port, Handler: routes, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	check(server.ListenAndServe())
}

// file serves a file with the headers of a web framework. Only those below assets/ are cacheable.
func (backend *backend) file(name string, body []byte) http.HandlerFunc {
	tag := fmt.Sprintf(`"%x"`, sha1.Sum(body))
	return func(response http.ResponseWriter, _ *http.Request) {
		headers := response.Header()
		headers.Set("Content-Type", contentTypes[path.Ext(name)])
		headers.Set("Content-Length", strconv.Itoa(len(body)))
		headers.Set("Strict-Transport-Security", "max-age=31536000; includeSubDomains")
		headers.Set("X-Content-Type-Options", "nosniff")
		if strings.HasPrefix(name, "assets/") {
			headers.Set("Cache-Control", "public, max-age=31536000, immutable")
			headers.Set("Etag", tag)
			backend.lock.Lock()
			backend.counters.Assets++
			backend.lock.Unlock()
		} else {
			headers.Set("Cache-Control", "private, no-store")
			headers.Set("Content-Security-Policy", securityPolicy)
			headers.Set("Referrer-Policy", "strict-origin-when-cross-origin")
			headers.Set("X-Trace-Id", rand.Text())
		}
		response.Write(body)
	}
}

// anything sends the small response. Its headers show which backend the proxy has chosen, and whom the authorizer has named.
func (backend *backend) anything(response http.ResponseWriter, request *http.Request) {
	response.Header().Set("Content-Type", contentTypes[".json"])
	response.Header().Set("X-Backend", localAddress(request))
	if user := request.Header.Get("X-User"); user != "" {
		response.Header().Set("X-User", user)
	}
	response.Write(backend.small)
}

func authorize(response http.ResponseWriter, _ *http.Request) {
	response.Header().Set("X-User", "ann")
	response.WriteHeader(http.StatusNoContent)
}

func event(data []byte) []byte {
	return fmt.Appendf(nil, "data: %s\n\n", data)
}

func (backend *backend) events(response http.ResponseWriter, _ *http.Request) {
	response.Header().Set("Content-Type", "text/event-stream")
	text, controller := event(backend.small), http.NewResponseController(response)
	for {
		if _, err := response.Write(text); err != nil || controller.Flush() != nil {
			return
		}
		time.Sleep(seconds((0.5 + mathrand.Float64()) / eventsPerSecond))
	}
}

func echoMessages(response http.ResponseWriter, request *http.Request) {
	conn, stream, err := http.NewResponseController(response).Hijack()
	check(err)
	defer conn.Close()
	accept := sha1.Sum([]byte(request.Header.Get("Sec-Websocket-Key") + websocketGUID))
	fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\n\r\n",
		base64.StdEncoding.EncodeToString(accept[:]))
	frame := make([]byte, 6+messageBytes)
	for {
		if _, err := io.ReadFull(stream, frame); err != nil {
			return
		}
		// The client's masking key is zero, so its end can become the header of the echo.
		frame[4], frame[5] = textFrame, messageBytes
		conn.Write(frame[4:])
	}
}

func echoCall(response http.ResponseWriter, request *http.Request) {
	message, err := io.ReadAll(request.Body)
	if err != nil {
		return
	}
	response.Header().Set("Content-Type", "application/grpc")
	// gRPC servers send no Content-Length, and nil keeps net/http from adding one.
	response.Header()["Content-Length"] = nil
	response.Write(message)
	response.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
}

func (backend *backend) countCheck(_ http.ResponseWriter, request *http.Request) {
	address, now := localAddress(request), time.Now()
	backend.lock.Lock()
	defer backend.lock.Unlock()
	if last, found := backend.lastCheck[address]; found {
		backend.counters.Intervals++
		backend.counters.IntervalSeconds += now.Sub(last).Seconds()
	}
	backend.lastCheck[address] = now
	backend.counters.Checks++
	backend.counters.Checked = len(backend.lastCheck)
}

func (backend *backend) report(response http.ResponseWriter, _ *http.Request) {
	backend.lock.Lock()
	defer backend.lock.Unlock()
	json.NewEncoder(response).Encode(backend.counters)
}

func localAddress(request *http.Request) string {
	return request.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String()
}
