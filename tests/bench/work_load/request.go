// A request of a job, and the verification of its response.

package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"sync"
	"sync/atomic"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

type request struct {
	Path    string
	Headers map[string]string
	Answer  map[string]string // Headers that the response must have. The value "*" matches any.
	File    string            // What the response's body must be after decoding.

	head     []byte // For HTTP/1.1.
	body     []byte
	verified atomic.Pointer[[]byte] // The last encoded body that was right, which need not be decoded again.
}

var (
	buffers     = sync.Pool{New: func() any { return new(bytes.Buffer) }}
	zstdDecoder = must(zstd.NewReader(nil))
)

func (request *request) prepare(host string) {
	request.body = must(os.ReadFile(request.File))
	request.head = fmt.Appendf(nil, "GET %s HTTP/1.1\r\nhost: %s\r\n", request.Path, host)
	for name, value := range request.Headers {
		request.head = fmt.Appendf(request.head, "%s: %s\r\n", name, value)
	}
	request.head = append(request.head, "\r\n"...)
}

// verify reads a response, and returns the length of its body before decoding.
func (request *request) verify(response *http.Response) int {
	request.verifyHead(response, http.StatusOK)
	buffer := buffers.Get().(*bytes.Buffer)
	defer buffers.Put(buffer)
	buffer.Reset()
	must(buffer.ReadFrom(response.Body))
	check(response.Body.Close())
	body := buffer.Bytes()
	encoding := response.Header.Get("Content-Encoding")
	if encoding == "" {
		request.verifyBody(body, request.body)
	} else if last := request.verified.Load(); last == nil || !bytes.Equal(*last, body) {
		request.verifyBody(decode(encoding, body), request.body)
		request.verified.Store(new(bytes.Clone(body)))
	}
	return len(body)
}

func (request *request) verifyHead(response *http.Response, status int) {
	if response.StatusCode != status {
		log.Fatalf("%s: status %d instead of %d: %v", request.Path, response.StatusCode, status, response.Header)
	}
	for name, expected := range request.Answer {
		if value := response.Header.Get(name); value == "" || (value != expected && expected != "*") {
			log.Fatalf("%s: the response lacks `%s: %s`: %v", request.Path, name, expected, response.Header)
		}
	}
}

func (request *request) verifyBody(body, expected []byte) {
	if !bytes.Equal(body, expected) {
		log.Fatalf("%s: the %d bytes of the body differ from the %d expected ones", request.Path, len(body), len(expected))
	}
}

func decode(encoding string, body []byte) []byte {
	switch encoding {
	case "gzip":
		return must(io.ReadAll(must(gzip.NewReader(bytes.NewReader(body)))))
	case "br":
		return must(io.ReadAll(brotli.NewReader(bytes.NewReader(body))))
	case "zstd":
		return must(zstdDecoder.DecodeAll(body, nil))
	}
	log.Fatalf("unknown content encoding %q", encoding)
	return nil
}
