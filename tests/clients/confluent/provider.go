// The calls of the Terraform provider for confluent_cluster_link and confluent_kafka_mirror_topic, through the
// version of the SDK that the provider pins.

package main

import (
	"maps"
	"slices"
	"strings"

	rest "github.com/confluentinc/ccloud-sdk-go-v2/kafkarest/v3"
)

const (
	providerAgent = "Terraform/1.9.0 terraform-provider-confluent/2.0.0"
	providerLink  = "terraform"
)

// The settings that the provider reads into its state.
var providerSettings = strings.Fields(`acl.filters acl.sync.enable acl.sync.ms auto.create.mirror.topics.enable
	auto.create.mirror.topics.filters cluster.link.prefix consumer.group.prefix.enable consumer.offset.group.filters
	consumer.offset.sync.enable consumer.offset.sync.ms mirror.start.offset.spec topic.config.sync.ms
	topic.config.sync.include`)

func login(jaas string) map[string]string {
	return map[string]string{"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.jaas.config": jaas}
}

func configData(parts ...map[string]string) *[]rest.ConfigData {
	var data []rest.ConfigData
	for _, part := range parts {
		for name, value := range part {
			data = append(data, rest.ConfigData{Name: name, Value: *rest.NewNullableString(&value)})
		}
	}
	return &data
}

func (c *cluster) alter(link string, configs map[string]string) rest.ApiUpdateKafkaLinkConfigBatchRequest {
	var body rest.AlterConfigBatchRequestData
	for _, config := range *configData(configs) {
		body.Data = append(body.Data, rest.AlterConfigBatchRequestDataData{Name: config.Name, Value: config.Value})
	}
	return c.links.UpdateKafkaLinkConfigBatch(c.ctx, c.id, link).AlterConfigBatchRequestData(body)
}

// checkState reads a link as a plan does. Any difference from the settings would be a change in every plan.
func (c *cluster) checkState(link string, settings map[string]string) {
	equal("the link's name", must(c.links.GetKafkaLink(c.ctx, c.id, link).Execute()).LinkName, link)
	state := map[string]string{}
	for _, row := range must(c.links.ListKafkaLinkConfigs(c.ctx, c.id, link).Execute()).Data {
		if row.Source == "DYNAMIC_CLUSTER_LINK_CONFIG" && slices.Contains(providerSettings, row.Name) {
			state[row.Name] = row.Value
		}
		equal("a password in "+row.Name, strings.Contains(row.Value, "password="), false)
	}
	equal("the state of link "+link, state, settings)
}

func providerApply() {
	east, west := connect("east", providerAgent), connect("west", providerAgent)
	settings := map[string]string{
		"acl.filters":                 "",
		"acl.sync.enable":             "false",
		"consumer.offset.sync.enable": "true",
		"consumer.offset.sync.ms":     "30000",
		// A heredoc ends with a line break.
		"consumer.offset.group.filters": `{"groupFilters": [{"name": "*", "patternType": "LITERAL", "filterType": "INCLUDE"}]}` + "\n",
	}
	connection := map[string]string{
		"link.mode": "DESTINATION", "connection.mode": "OUTBOUND", "bootstrap.servers": "SASL_SSL://" + env("EAST_LOGIN_ADDRESS"),
	}
	body := rest.CreateLinkRequestData{SourceClusterId: &east.id, Configs: configData(connection, login(env("EAST_JAAS")), settings)}
	done(west.links.CreateKafkaLink(west.ctx, west.id).LinkName(providerLink).CreateLinkRequestData(body).Execute())
	west.checkState(providerLink, settings)

	maps.Copy(settings, map[string]string{"consumer.offset.group.filters": "", "topic.config.sync.ms": "6000"})
	done(west.alter(providerLink, settings).Execute())
	credentials := map[string]string{"sasl.mechanism": "PLAIN", "sasl.jaas.config": env("EAST_WRONG_JAAS")}
	refused(400, "sasl.jaas.config")(west.alter(providerLink, credentials).Execute())
	credentials["sasl.jaas.config"] = env("EAST_JAAS")
	done(west.alter(providerLink, credentials).Execute())
	west.checkState(providerLink, settings)

	for _, topic := range []string{"orders", "payments"} {
		west.createMirror(providerLink, topic)
		west.waitStatus(providerLink, topic, "ACTIVE")
	}
	west.waitLag(providerLink, "orders", 0, 99)
	west.waitLag(providerLink, "payments", 0, 99)
	accepted(west.links.UpdateKafkaMirrorTopicsPause(west.ctx, west.id, providerLink).AlterMirrorsRequestData(names("orders")).Execute())
	west.waitStatus(providerLink, "orders", "PAUSED", "ACTIVE")
	paused := must(west.links.ListKafkaMirrorTopics(west.ctx, west.id).MirrorStatus("PAUSED").Execute())
	equal("the number of paused mirrors", len(paused.Data), 1)
	accepted(west.links.UpdateKafkaMirrorTopicsResume(west.ctx, west.id, providerLink).AlterMirrorsRequestData(names("orders")).Execute())
	west.waitStatus(providerLink, "orders", "ACTIVE", "PAUSED")
}

func providerDestroy() {
	west := connect("west", providerAgent)
	accepted(west.links.UpdateKafkaMirrorTopicsPromote(west.ctx, west.id, providerLink).AlterMirrorsRequestData(names("orders")).Execute())
	west.waitStatus(providerLink, "orders", "STOPPED", "ACTIVE", "PENDING_STOPPED")
	west.waitLag(providerLink, "orders", 0, 99)

	refused(404, "is not a mirror topic")(west.client.TopicV3Api.DeleteKafkaTopic(west.ctx, west.id, "local").Execute())
	refused(409, "not STOPPED")(west.links.DeleteKafkaLink(west.ctx, west.id, providerLink).Execute())
	for _, topic := range []string{"orders", "payments"} {
		done(west.client.TopicV3Api.DeleteKafkaTopic(west.ctx, west.id, topic).Execute())
		equal(topic+" is gone", isGone(west.links.ReadKafkaMirrorTopic(west.ctx, west.id, providerLink, topic).Execute()), true)
	}
	done(west.links.DeleteKafkaLink(west.ctx, west.id, providerLink).Execute())
	equal("the link is gone", isGone(west.links.GetKafkaLink(west.ctx, west.id, providerLink).Execute()), true)
}
