// Command confluent-clients calls a Lockstep node as Confluent's own clients do.
//
// The test module confluent_clients runs one step after another, and changes the Kafka clusters in between.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"reflect"
	"strings"
	"time"

	rest "github.com/confluentinc/ccloud-sdk-go-v2/kafkarest/v3"
)

// The limit of each wait. It is generous, because the machine may be busy.
const waitLimit = 3 * time.Minute

var steps = map[string]func(){
	"provider-apply":   providerApply,
	"provider-destroy": providerDestroy,
	"command-line":     commandLine,
	"fail-over":        failOver,
	"lossy-restore":    lossyRestore,
	"restore":          restore,
	"source-down":      sourceDown,
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 || steps[os.Args[1]] == nil {
		log.Fatal("usage: confluent-clients STEP")
	}
	steps[os.Args[1]]()
}

// A cluster is the address of one registered cluster, with an SDK client for it.
type cluster struct {
	url    string
	id     string
	ctx    context.Context
	client *rest.APIClient
	links  rest.ClusterLinkingV3Api
}

// connect learns the cluster's id as the command line does. An empty userAgent keeps that of the SDK.
func connect(name, userAgent string) *cluster {
	c := &cluster{url: env("NODE_URL") + "/confluent/" + name}
	config := rest.NewConfiguration()
	config.Servers = rest.ServerConfigurations{{URL: c.url}}
	if userAgent != "" {
		config.UserAgent = userAgent
	}
	key, secret, _ := strings.Cut(env("API_KEY"), ":")
	c.ctx = context.WithValue(context.Background(), rest.ContextBasicAuth, rest.BasicAuth{UserName: key, Password: secret})
	c.client = rest.NewAPIClient(config)
	c.links = c.client.ClusterLinkingV3Api
	clusters := rows(c.send("GET", "/kafka/v3/clusters", nil))
	equal("the number of clusters", len(clusters), 1)
	c.id = clusters[0]["cluster_id"].(string)
	equal("the cluster's id", must(c.client.ClusterV3Api.GetKafkaCluster(c.ctx, c.id).Execute()).ClusterId, c.id)
	return c
}

func (c *cluster) mirror(link, topic string) rest.ListMirrorTopicsResponseData {
	return must(c.links.ReadKafkaMirrorTopic(c.ctx, c.id, link, topic).Execute())
}

// waitStatus polls as the provider does: a status other than the wanted one and the pending ones is an error.
func (c *cluster) waitStatus(link, topic, wanted string, pending ...string) {
	waitUntil(topic+" is "+wanted, func() bool {
		status := string(c.mirror(link, topic).MirrorStatus)
		for _, allowed := range pending {
			if status == allowed {
				return false
			}
		}
		equal("the status of "+topic, status, wanted)
		return true
	})
}

// waitLag waits until the only partition of a mirror shows these numbers.
func (c *cluster) waitLag(link, topic string, lag, lastOffset int64) {
	wanted := []rest.MirrorLag{{Partition: 0, Lag: lag, LastSourceFetchOffset: lastOffset}}
	waitUntil(fmt.Sprintf("%s has the lags %+v", topic, wanted), func() bool {
		return reflect.DeepEqual(c.mirror(link, topic).MirrorLags.Items, wanted)
	})
}

func (c *cluster) createMirror(link, topic string) {
	body := rest.CreateMirrorTopicRequestData{SourceTopicName: topic}
	done(c.links.CreateKafkaMirrorTopic(c.ctx, c.id, link).CreateMirrorTopicRequestData(body).Execute())
}

func names(topics ...string) rest.AlterMirrorsRequestData {
	return rest.AlterMirrorsRequestData{MirrorTopicNames: &topics}
}

// accepted checks the result of an action on one topic with one partition.
func accepted(results rest.AlterMirrorStatusResponseDataList, response *http.Response, err error) {
	done(response, err)
	equal("the number of results", len(results.Data), 1)
	equal("the result's error", results.Data[0].GetErrorMessage(), "")
	equal("the number of the result's lags", len(results.Data[0].MirrorLags.Items), 1)
}

func env(name string) string {
	value, isSet := os.LookupEnv(name)
	if !isSet {
		log.Fatalf("%s is not set", name)
	}
	return value
}

func done(_ *http.Response, err error) {
	if failure, isResponse := err.(rest.GenericOpenAPIError); isResponse {
		log.Panicf("%v: %s", err, failure.Body())
	} else if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, response *http.Response, err error) T {
	done(response, err)
	return value
}

func isGone[T any](_ T, response *http.Response, _ error) bool {
	return response != nil && response.StatusCode == http.StatusNotFound
}

// refused checks that a call failed with this status, and that its message contains the text.
func refused(status int, text string) func(*http.Response, error) {
	return func(response *http.Response, err error) {
		failure, isResponse := err.(rest.GenericOpenAPIError)
		if !isResponse || response.StatusCode != status || !strings.Contains(string(failure.Body()), text) {
			log.Panicf("expected %d with %q, got %v: %s", status, text, err, failure.Body())
		}
	}
}

func equal[T any](what string, found, wanted T) {
	if !reflect.DeepEqual(found, wanted) {
		log.Panicf("%s is %+v, expected %+v", what, found, wanted)
	}
}

func waitUntil(what string, holds func() bool) {
	for deadline := time.Now().Add(waitLimit); !holds(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			log.Panicf("waited %v until %s", waitLimit, what)
		}
	}
}
