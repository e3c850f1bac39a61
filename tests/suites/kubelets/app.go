// Stands in for the example app, and with an argument for the process that holds a pod's namespaces.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	terminated, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	server := &http.Server{Addr: ":8080", Handler: http.HandlerFunc(tellClient)}
	if len(os.Args) == 1 {
		go func() { log.Print(server.ListenAndServe()) }()
	}
	<-terminated.Done()
	server.Shutdown(context.Background())
}

// tellClient responds with the client's address, as the gateway has seen it.
func tellClient(response http.ResponseWriter, request *http.Request) {
	io.Copy(io.Discard, request.Body)
	fmt.Fprint(response, request.Header.Get("X-Forwarded-For"))
}
