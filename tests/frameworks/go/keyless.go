// go-redis for ../keyless.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

type calls struct {
	client   redis.UniversalClient
	listener *redis.PubSub
}

// A cluster client sends SCAN, KEYS and flushes to only one node, so its manual uses ForEachMaster.
func (c *calls) everywhere(call func(redis.Cmdable) ([]string, error)) (any, error) {
	var all []string
	var lock sync.Mutex
	add := func(_ context.Context, node *redis.Client) error {
		found, err := call(node)
		lock.Lock()
		defer lock.Unlock()
		all = append(all, found...)
		return err
	}
	var err error
	if cluster, ok := c.client.(*redis.ClusterClient); ok {
		err = cluster.ForEachMaster(ctx, add)
	} else {
		err = add(ctx, c.client.(*redis.Client))
	}
	return strings.Join(all, " "), err
}

func (c *calls) listen(listener *redis.PubSub) (any, error) {
	if c.listener != nil {
		c.listener.Close()
	}
	c.listener = listener
	return listener.Receive(ctx)
}

func (c *calls) call(verb string, words []string) (any, error) {
	switch verb {
	case "connect":
		if c.client != nil {
			c.client.Close()
		}
		c.client = connect(0)
		return nil, nil
	case "subscribe":
		return c.listen(c.client.Subscribe(ctx, words[0]))
	case "psubscribe":
		return c.listen(c.client.PSubscribe(ctx, words[0]))
	case "ssubscribe":
		return c.listen(c.client.SSubscribe(ctx, words[0]))
	case "publish":
		return c.client.Publish(ctx, words[0], words[1]).Result()
	case "spublish":
		return c.client.SPublish(ctx, words[0], words[1]).Result()
	case "hear":
		message, err := c.listener.ReceiveTimeout(ctx, 5*time.Second)
		if err != nil {
			return nil, err
		}
		return message.(*redis.Message).Payload, nil
	case "load":
		return c.client.ScriptLoad(ctx, words[0]).Result()
	case "evalsha":
		return c.client.EvalSha(ctx, words[0], words[1:]).Result()
	case "exists":
		found, err := c.client.ScriptExists(ctx, words[0]).Result()
		return err == nil && found[0], err
	case "unload":
		return c.client.ScriptFlush(ctx).Result()
	case "set":
		return c.client.Set(ctx, words[0], "x", 0).Result()
	case "scan":
		return c.everywhere(func(node redis.Cmdable) (found []string, err error) {
			keys := node.Scan(ctx, 0, words[0], 0).Iterator()
			for keys.Next(ctx) {
				found = append(found, keys.Val())
			}
			return found, keys.Err()
		})
	case "keys":
		return c.everywhere(func(node redis.Cmdable) ([]string, error) { return node.Keys(ctx, words[0]).Result() })
	case "dbsize":
		return c.client.DBSize(ctx).Result()
	case "flushdb":
		return c.everywhere(func(node redis.Cmdable) ([]string, error) { return nil, node.FlushDB(ctx).Err() })
	case "flushall":
		return c.everywhere(func(node redis.Cmdable) ([]string, error) { return nil, node.FlushAll(ctx).Err() })
	}
	panic(verb)
}

func keyless() {
	var c calls
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if result, err := c.call(words[0], words[1:]); err != nil {
			fmt.Printf("-%v\n", err)
		} else {
			fmt.Printf("+%v\n", result)
		}
	}
}
