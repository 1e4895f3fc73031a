// go-redis with its default settings, and a goroutine for each list. See chaos/hiccups/library.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const every = 100 * time.Millisecond

func failure(err error) string {
	var reply redis.Error
	switch {
	case errors.As(err, &reply):
		return "error"
	case os.IsTimeout(err):
		return "timeout"
	default:
		return "closed"
	}
}

func fill(client redis.Cmdable, shard int, key string, stopped <-chan struct{}) {
	for number := 0; ; number++ {
		fmt.Println("begin", shard, number)
		if err := client.RPush(context.Background(), key, number).Err(); err != nil {
			fmt.Println(failure(err), shard, number, strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Println("ok", shard, number)
		}

		select {
		case <-stopped:
			return
		case <-time.After(every):
		}
	}
}

func connect(mode string, addresses []string) redis.Cmdable {
	if mode == "cluster" {
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses})
	}
	return redis.NewClient(&redis.Options{Addr: addresses[0]})
}

func main() {
	if os.Args[1] == "roles" {
		playRoles(os.Args[2:])
		return
	}

	client := connect(os.Args[1], strings.Split(os.Args[2], ","))
	stopped := make(chan struct{})
	var fillers sync.WaitGroup
	for shard, key := range os.Args[3:] {
		fillers.Go(func() { fill(client, shard, key, stopped) })
	}

	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		panic(err)
	}
	close(stopped)
	fillers.Wait()
}
