node/agent/Common.pm, as it is
