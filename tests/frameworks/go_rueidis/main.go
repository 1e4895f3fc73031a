// rueidis, which chooses its mode by itself: pipelines, scripts, client-side caching, channels, locks, a queue.
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

var ctx, cancel = context.WithTimeout(context.Background(), 2*time.Minute)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func same(wanted, found any) {
	if !reflect.DeepEqual(wanted, found) {
		panic(fmt.Sprintf("wanted %v, found %v", wanted, found))
	}
}

func options(database int) rueidis.ClientOption {
	return rueidis.ClientOption{InitAddress: []string{"127.0.0.1:" + os.Getenv("REDIS_PORT")}, SelectDB: database}
}

func store(client rueidis.Client) {
	values, names := map[string]string{}, []string{}
	for number := range 100 {
		names = append(names, fmt.Sprint("key:", number))
		values[names[number]] = "1"
	}
	for _, err := range rueidis.MSet(client, ctx, values) {
		check(err)
	}
	for _, reply := range must(rueidis.MGetCache(client, ctx, time.Minute, names)) {
		same("1", must(reply.ToString()))
	}
	if os.Getenv("REDIS_MODE") != "cluster" {
		same(1, len(client.Nodes()))
		same(100, len(must(client.Do(ctx, client.B().Keys().Pattern("key:*").Build()).AsStrSlice())))
	}
	script := rueidis.NewLuaScript("return redis.call('incr', KEYS[1])")
	for _, name := range names {
		same(int64(2), must(script.Exec(ctx, client, []string{name}, nil).AsInt64()))
	}
}

func cache(client rueidis.Client) {
	read := func() rueidis.RedisResult {
		return client.DoCache(ctx, client.B().Get().Key("page").Cache(), time.Hour)
	}
	check(client.Do(ctx, client.B().Set().Key("page").Value("old").Build()).Error())
	for !read().IsCacheHit() {
		check(ctx.Err())
	}
	check(client.Do(ctx, client.B().Set().Key("page").Value("new").Build()).Error())
	for must(read().ToString()) != "new" {
		check(ctx.Err())
		time.Sleep(time.Millisecond)
	}
}

func queue(client rueidis.Client) {
	popped := make(chan []string)
	go func() {
		popped <- must(client.Do(ctx, client.B().Brpop().Key("jobs").Timeout(60).Build()).AsStrSlice())
	}()
	check(client.Do(ctx, client.B().Lpush().Key("jobs").Element("mail").Build()).Error())
	same([]string{"jobs", "mail"}, <-popped)
}

func listen(client rueidis.Client) {
	heard := make(chan string, 1)
	subscriber, release := client.Dedicate()
	defer release()
	subscriber.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: func(got rueidis.PubSubMessage) { heard <- got.Message }})
	check(subscriber.Do(ctx, client.B().Subscribe().Channel("news").Build()).Error())
	check(client.Do(ctx, client.B().Publish().Channel("news").Message("hello").Build()).Error())
	same("hello", <-heard)
}

func exclude(database int) {
	// After a first try that times out, by default in 20 ms, it awaits an invalidation that Redis would not send either.
	option := rueidislock.LockerOption{ClientOption: options(database), KeyMajority: 1, TryNextAfter: 5 * time.Second}
	locker := must(rueidislock.NewLocker(option))
	defer locker.Close()
	for range 3 {
		_, unlock, err := locker.WithContext(ctx, "lock")
		check(err)
		_, _, err = locker.TryWithContext(ctx, "lock")
		same(true, err != nil)
		unlock()
	}
}

func main() {
	defer cancel()
	for database := range 2 {
		client := must(rueidis.NewClient(options(database)))
		store(client)
		cache(client)
		queue(client)
		listen(client)
		exclude(database)
		client.Close()
	}
}
