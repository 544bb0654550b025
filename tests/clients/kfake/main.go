// Runs franz-go's kfake, an independent implementation of a Kafka broker, until it is killed.
// Each argument is the loopback port of one broker.
package main

import (
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	var ports []int
	for _, argument := range os.Args[1:] {
		port, err := strconv.Atoi(argument)
		if err != nil {
			log.Fatalf("%q is not a port", argument)
		}
		ports = append(ports, port)
	}
	logger := kfake.BasicLogger(os.Stderr, kfake.LogLevelInfo)
	cluster, err := kfake.NewCluster(kfake.Ports(ports...), kfake.WithLogger(logger))
	if err != nil {
		log.Fatal(err)
	}
	log.Print("listening on ", cluster.ListenAddrs())
	select {}
}
