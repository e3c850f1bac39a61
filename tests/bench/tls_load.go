// The certificates, clients and backend of tests/bench/tls. All addresses are on loopback.
//
//	tls_load certificates DIRECTORY COUNT        writes a pair for each of the hosts 0.bench.test, 1.bench.test, ..
//	tls_load handshakes PORT SECONDS COUNT       prints the number of handshakes with these hosts, and their seconds
//	tls_load download PORT SECONDS HOST          prints the number of bytes from the backend, and their seconds
//	tls_load backend PORT                        responds to a ClientHello with bytes until the client closes
//
// The client of a TLS library needs more CPU time than a server, and would limit the results. This one does no public-key
// operation: it verifies no signature, and its key share is the base point of X25519, so that the shared secret equals the
// server's share. The work of the server stays the same.
package main

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"
)

func main() {
	log.SetFlags(0)
	number := func(index int) int { return must(strconv.Atoi(os.Args[index])) }
	switch os.Args[1] {
	case "certificates":
		writeCertificates(os.Args[2], number(3))
	case "handshakes":
		var next atomic.Int64
		port, hosts := number(2), number(4)
		measure(handshakeConnections, number(3), func(end time.Time) (count int) {
			for ; time.Now().Before(end); count++ {
				handshake(port, hostName(int(next.Add(hostStride))%hosts))
			}
			return count
		})
	case "download":
		measure(downloadConnections, number(3), func(end time.Time) int { return download(number(2), os.Args[4], end) })
	case "backend":
		listener := must(net.ListenTCP("tcp", loopback(number(2))))
		for {
			go serve(must(listener.Accept()))
		}
	default:
		log.Fatalf("unknown command %s", os.Args[1])
	}
}

func writeCertificates(directory string, count int) {
	now := time.Now()
	for index := 0; index < count; index++ {
		host := hostName(index)
		key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
		template := &x509.Certificate{
			SerialNumber: big.NewInt(int64(index + 1)),
			Subject:      pkix.Name{CommonName: host},
			DNSNames:     []string{host},
			NotBefore:    now.Add(-time.Hour),
			NotAfter:     now.AddDate(0, 0, 90),
		}
		for extension, block := range map[string]*pem.Block{
			".pem": {Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))},
			".key": {Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))},
		} {
			check(os.WriteFile(filepath.Join(directory, host+extension), pem.EncodeToMemory(block), 0o600))
		}
	}
}

// measure runs clients in parallel, and prints the sum of their results and the seconds until the last has ended.
func measure(clients, seconds int, client func(end time.Time) int) {
	start := time.Now()
	results := make(chan int)
	for index := 0; index < clients; index++ {
		go func() { results <- client(start.Add(time.Duration(seconds) * time.Second)) }()
	}
	total := 0
	for index := 0; index < clients; index++ {
		total += <-results
	}
	fmt.Println(total, time.Since(start).Seconds())
}

// handshake follows RFC 8446 until the first session ticket, which shows that the server has accepted the client's Finished.
func handshake(port int, host string) {
	hello := clientHello(host)
	connection := connect(port, hello, time.Now())
	defer connection.Close()
	reader := bufio.NewReader(connection)
	serverHello := readRecord(reader)[headerBytes:]
	_, share, found := bytes.Cut(serverHello, []byte{0, keyShare, 0, 36, 0, x25519, 0, 32})
	if !found {
		log.Fatalf("%s: expected a ServerHello with X25519, got %x", host, serverHello)
	}
	transcript := join(hello, serverHello)
	secret := mac(handshakeSalt, share[:32])
	clientSecret := derive(secret, "c hs traffic", transcript)
	server := newKeys(derive(secret, "s hs traffic", transcript))
	var flight []byte
	for !endsWithFinished(flight) {
		flight = append(flight, server.open(readRecord(reader))...)
	}
	if !bytes.Contains(flight, join([]byte{dnsNameTag, byte(len(host))}, []byte(host))) {
		log.Fatalf("%s: got the certificate of another host", host)
	}
	transcript = append(transcript, flight...)
	digest := sha256.Sum256(transcript)
	proof := mac(expand(clientSecret, "finished", nil, sha256.Size), digest[:])
	must(connection.Write(newKeys(clientSecret).seal(join(finishedHeader, proof))))
	secret = mac(derive(secret, "derived", nil), zeros)
	if newKeys(derive(secret, "s ap traffic", transcript)).open(readRecord(reader))[0] != newSessionTicket {
		log.Fatalf("%s: expected a session ticket", host)
	}
}

func download(port int, host string, end time.Time) (count int) {
	connection := connect(port, clientHello(host), end)
	defer connection.Close()
	buffer := make([]byte, chunkBytes)
	for time.Now().Before(end) {
		count += must(connection.Read(buffer))
	}
	return count
}

// serve does not encrypt, because a proxy reads nothing after the ClientHello.
func serve(connection net.Conn) {
	defer connection.Close()
	buffer := make([]byte, chunkBytes)
	_, err := connection.Read(buffer)
	for err == nil {
		_, err = connection.Write(buffer)
	}
}

// connect sends a ClientHello on a new connection, which times out some seconds after `end`.
func connect(port int, hello []byte, end time.Time) net.Conn {
	connection := must(net.DialTCP("tcp", nil, loopback(port)))
	// Connections in TIME_WAIT would use up the ports.
	check(connection.SetLinger(0))
	check(connection.SetDeadline(end.Add(timeout)))
	must(connection.Write(join([]byte{handshakeRecord, 3, 1}, vector(hello))))
	return connection
}

func clientHello(host string) []byte {
	extension := func(kind byte, body ...byte) []byte { return join([]byte{0, kind}, vector(body)) }
	basePoint := [32]byte{9}
	return join([]byte{1, 0}, vector(
		[]byte{3, 3}, zeros, []byte{0}, // The legacy version, the random, and no session id.
		vector([]byte{0x13, 1}), []byte{1, 0}, // TLS_AES_128_GCM_SHA256, and no compression.
		vector(
			extension(0, vector([]byte{0}, vector([]byte(host)))...), // server_name
			extension(10, 0, 2, 0, x25519),                           // supported_groups
			extension(13, 0, 2, 4, 3),                                // signature_algorithms: ECDSA with P-256
			extension(43, 2, 3, 4),                                   // supported_versions: TLS 1.3
			extension(45, 1, 1),                                      // psk_key_exchange_modes
			extension(keyShare, vector([]byte{0, x25519}, vector(basePoint[:]))...),
		),
	))
}

func endsWithFinished(flight []byte) bool {
	return len(flight) > sha256.Size && bytes.HasSuffix(flight[:len(flight)-sha256.Size], finishedHeader)
}

// readRecord returns the next record with its header, and skips ChangeCipherSpec.
func readRecord(reader *bufio.Reader) []byte {
	for {
		header := must(reader.Peek(headerBytes))
		record := make([]byte, headerBytes+int(binary.BigEndian.Uint16(header[3:])))
		must(io.ReadFull(reader, record))
		if record[0] != changeCipherSpecRecord {
			return record
		}
	}
}

// keys protect the handshake messages of one direction, in up to 256 records without padding.
type keys struct {
	aead     cipher.AEAD
	iv       []byte
	sequence byte
}

func newKeys(secret []byte) *keys {
	block := must(aes.NewCipher(expand(secret, "key", nil, 16)))
	return &keys{aead: must(cipher.NewGCM(block)), iv: expand(secret, "iv", nil, 12)}
}

func (k *keys) open(record []byte) []byte {
	plain := must(k.aead.Open(nil, k.nextNonce(), record[headerBytes:], record[:headerBytes]))
	if plain[len(plain)-1] != handshakeRecord {
		log.Fatalf("expected a handshake message, got %x", plain)
	}
	return plain[:len(plain)-1]
}

func (k *keys) seal(message []byte) []byte {
	plain := append(message, handshakeRecord)
	header := binary.BigEndian.AppendUint16([]byte{encryptedRecord, 3, 3}, uint16(len(plain)+k.aead.Overhead()))
	return join(header, k.aead.Seal(nil, k.nextNonce(), plain, header))
}

func (k *keys) nextNonce() []byte {
	nonce := append([]byte(nil), k.iv...)
	nonce[len(nonce)-1] ^= k.sequence
	k.sequence++
	return nonce
}

// derive is Derive-Secret of RFC 8446.
func derive(secret []byte, label string, transcript []byte) []byte {
	digest := sha256.Sum256(transcript)
	return expand(secret, label, digest[:], sha256.Size)
}

// expand is HKDF-Expand-Label for up to 32 bytes.
func expand(secret []byte, label string, context []byte, length byte) []byte {
	label = "tls13 " + label
	info := join([]byte{0, length, byte(len(label))}, []byte(label), []byte{byte(len(context))}, context)
	return mac(secret, append(info, 1))[:length]
}

func mac(key, message []byte) []byte {
	hash := hmac.New(sha256.New, key)
	hash.Write(message)
	return hash.Sum(nil)
}

// vector joins the parts behind their length in two bytes.
func vector(parts ...[]byte) []byte {
	body := join(parts...)
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(body))), body...)
}

func join(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

func hostName(index int) string { return fmt.Sprintf("%d.bench.test", index) }

func loopback(port int) *net.TCPAddr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port} }

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

const (
	handshakeConnections = 32
	downloadConnections  = 4
	chunkBytes           = 256 << 10
	timeout              = 5 * time.Second
	// A prime, so that clients visit all hosts, but not in the order in which a proxy has loaded them.
	hostStride = 7919

	headerBytes            = 5
	changeCipherSpecRecord = 20
	handshakeRecord        = 22
	encryptedRecord        = 23
	newSessionTicket       = 4
	keyShare               = 51
	x25519                 = 29
	dnsNameTag             = 0x82
)

var (
	zeros          = make([]byte, sha256.Size)
	handshakeSalt  = derive(mac(zeros, zeros), "derived", nil)
	finishedHeader = []byte{20, 0, 0, sha256.Size}
)
