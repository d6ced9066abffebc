// Sends requests with etcd's official client, which balances them across the given nodes.
package main

import (
	"context"
	"errors"
	"strings"

	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

type etcdConnection struct{ client *etcd.Client }

func dialEtcd(addresses []string) (*etcd.Client, error) {
	return etcd.New(etcd.Config{Endpoints: addresses, Logger: zap.NewNop()})
}

func findLeader(addresses []string) ([]string, error) {
	client, err := dialEtcd(addresses)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	limit, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	for _, address := range addresses {
		if status, err := client.Status(limit, address); err == nil && status.Leader == status.Header.MemberId {
			return []string{address}, nil
		}
	}
	return nil, errors.New("no node is the leader")
}

func openEtcd() (_ connection, err error) {
	addresses := strings.Split(*nodes, ",")
	if *isLeaderOnly {
		if addresses, err = findLeader(addresses); err != nil {
			return nil, err
		}
	}
	client, err := dialEtcd(addresses)
	if err != nil {
		return nil, err
	}
	opened := etcdConnection{client}
	if err = opened.put("ready", ""); err != nil {
		client.Close()
	}
	return opened, err
}

func (c etcdConnection) put(key, value string) error {
	limit, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	_, err := c.client.Put(limit, key, value)
	return err
}

func (c etcdConnection) get(key string) error {
	limit, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	_, err := c.client.Get(limit, key)
	return err
}
