// go-redis and redsync: pipelines, transactions that watch, scripts, functions, channels, locks.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

var ctx, cancel = context.WithTimeout(context.Background(), 2*time.Minute)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func same(wanted, found any) {
	if !reflect.DeepEqual(wanted, found) {
		panic(fmt.Sprintf("wanted %v, found %v", wanted, found))
	}
}

func connect(protocol int) redis.UniversalClient {
	return redis.NewUniversalClient(&redis.UniversalOptions{
		Addrs:         []string{"127.0.0.1:" + os.Getenv("REDIS_PORT")},
		IsClusterMode: os.Getenv("REDIS_MODE") == "cluster",
		Protocol:      protocol,
	})
}

func use(client redis.UniversalClient) {
	client.Del(ctx, "{go}n", "{go}h", "{go}list")
	replies := must(client.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for number := range 1000 {
			pipe.Set(ctx, fmt.Sprint("key:", number), number, time.Minute)
		}
		return nil
	}))
	same(1000, len(replies))
	same("999", must(client.Get(ctx, "key:999").Result()))
	same(redis.Nil, client.Get(ctx, "nothing").Err())

	// Ten at a time read a number, add one and write it: those who were overtaken try again.
	var all sync.WaitGroup
	for range 10 {
		all.Add(1)
		go func() {
			defer all.Done()
			for {
				err := client.Watch(ctx, func(tx *redis.Tx) error {
					seen, err := tx.Get(ctx, "{go}n").Int()
					if err != nil && err != redis.Nil {
						return err
					}
					_, err = tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
						return pipe.Set(ctx, "{go}n", seen+1, 0).Err()
					})
					return err
				}, "{go}n")
				if err == nil {
					return
				}
				if !errors.Is(err, redis.TxFailedErr) {
					panic(err)
				}
			}
		}()
	}
	all.Wait()
	same("10", must(client.Get(ctx, "{go}n").Result()))

	script := redis.NewScript(`return {redis.call("INCRBY", KEYS[1], ARGV[1]), "x", false}`)
	same([]any{int64(15), "x", nil}, must(script.Run(ctx, client, []string{"{go}n"}, 5).Slice()))
	library := "#!lua name=golang\nredis.register_function('triple', function(keys, args) return args[1] * 3 end)"
	if cluster, ok := client.(*redis.ClusterClient); ok {
		if err := cluster.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error {
			return node.FunctionLoadReplace(ctx, library).Err()
		}); err != nil {
			panic(err)
		}
	} else {
		must(client.FunctionLoadReplace(ctx, library).Result())
	}
	same(int64(42), must(client.FCall(ctx, "triple", []string{"{go}n"}, 14).Result()))

	heard := client.Subscribe(ctx, "news")
	must(heard.Receive(ctx))
	if err := heard.PSubscribe(ctx, "new*"); err != nil {
		panic(err)
	}
	must(heard.Receive(ctx))
	client.Publish(ctx, "news", "rain")
	for range 2 {
		same("rain", must(heard.ReceiveMessage(ctx)).Payload)
	}
	heard.Close()
	shard := client.SSubscribe(ctx, "shard")
	must(shard.Receive(ctx))
	client.SPublish(ctx, "shard", "x")
	same("x", must(shard.ReceiveMessage(ctx)).Payload)
	shard.Close()

	go func() {
		time.Sleep(20 * time.Millisecond)
		client.RPush(ctx, "{go}list", "work")
	}()
	same([]string{"{go}list", "work"}, must(client.BLPop(ctx, 20*time.Second, "{go}list").Result()))
}

func exclude(client redis.UniversalClient) {
	locks := redsync.New(goredis.NewPool(client))
	inside, entered := 0, 0
	var all sync.WaitGroup
	for range 8 {
		all.Add(1)
		go func() {
			defer all.Done()
			lock := locks.NewMutex("lock", redsync.WithTries(10_000), redsync.WithRetryDelay(time.Millisecond))
			for range 5 {
				if err := lock.Lock(); err != nil {
					panic(err)
				}
				inside++
				same(1, inside)
				entered++
				time.Sleep(time.Millisecond)
				inside--
				if ok, err := lock.Unlock(); !ok || err != nil {
					panic(fmt.Sprint("not unlocked: ", err))
				}
			}
		}()
	}
	all.Wait()
	same(40, entered)
}

func main() {
	defer cancel()
	if len(os.Args) > 1 {
		keyless()
		return
	}
	for _, protocol := range []int{2, 3} {
		client := connect(protocol)
		use(client)
		exclude(client)
		client.Close()
	}
}
