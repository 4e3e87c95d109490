// This program lists the nodes of a cluster with a generated client. It compiles only beside client.go, which
// test/suites/docs generates as docs/reference/api.md shows.
//
// Its arguments are the URL of a controller, and the directory that samara user add has written.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"

	_ "github.com/oapi-codegen/runtime" // client.go needs this module, so go mod tidy must keep it
)

func main() {
	if len(os.Args) != 3 {
		log.Fatalf("usage: %s URL DIRECTORY", os.Args[0])
	}
	if err := listNodes(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func listNodes(url, dir string) error {
	https, err := loadUser(dir)
	if err != nil {
		return err
	}
	client, err := NewClientWithResponses(url, WithHTTPClient(https))
	if err != nil {
		return err
	}
	answer, err := client.GetNodesWithResponse(context.Background(), &GetNodesParams{})
	if err != nil {
		return err
	}
	if answer.JSON200 == nil {
		return fmt.Errorf("list nodes: %s: %s", answer.Status(), answer.Body)
	}
	for _, node := range *answer.JSON200 {
		fmt.Println(node.Name)
	}
	return nil
}

// loadUser returns an HTTP client that trusts the CA in dir, and presents the user's certificate.
func loadUser(dir string) (*http.Client, error) {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "user.crt"), filepath.Join(dir, "user.key"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil {
		return nil, err
	}
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config}}, nil
}
