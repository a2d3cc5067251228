"""Creates, changes and cuts over cluster links to match the AutoMQLink resources.

`reconciler` has `logins` copy each AutoMQLink's login to the brokers. It compares the resources with GET `/v1/links`,
and `actions` applies the differences and starts cut-overs. `planner` and `status` compute the settings and the status.
"""
