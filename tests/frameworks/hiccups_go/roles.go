// The program of lost_machine/roles.py, which runs if the first argument is `roles`.
package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	pause = 200 * time.Millisecond
	block = 2 * time.Second
)

type role func(ctx context.Context, client *redis.Client, key string) error

func produce(ctx context.Context, client *redis.Client, key string) error {
	now := time.Now().UnixMilli()
	if err := client.RPush(ctx, key, now).Err(); err != nil {
		return err
	}
	if err := client.Publish(ctx, key, now).Err(); err != nil {
		return err
	}
	fmt.Println(key, "producer", now)
	return nil
}

func work(ctx context.Context, client *redis.Client, key string) error {
	for {
		job, err := client.BLPop(ctx, block, key).Result()
		if err == nil {
			fmt.Println(key, "worker", job[1])
		} else if err != redis.Nil {
			return err
		}
	}
}

func listen(ctx context.Context, client *redis.Client, key string) error {
	subscription := client.Subscribe(ctx, key)
	for message := range subscription.Channel() {
		fmt.Println(key, "subscriber", message.Payload)
	}
	return subscription.Close()
}

func repeat(step role, key string, mode string, addresses []string) {
	var client *redis.Client
	if mode == "sentinel" {
		client = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses})
	} else {
		client = redis.NewClient(&redis.Options{Addr: addresses[0]})
	}

	for {
		if err := step(context.Background(), client, key); err != nil {
			log.Println(key, err)
		}
		time.Sleep(pause)
	}
}

func playRoles(words []string) {
	for entrance := range slices.Chunk(words, 3) {
		for _, step := range []role{produce, work, listen} {
			go repeat(step, entrance[0], entrance[1], strings.Split(entrance[2], ","))
		}
	}
	select {}
}
