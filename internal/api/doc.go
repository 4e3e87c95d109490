// Package api is the HTTP and JSON interface of a controller. An endpoint declares the types, the role and the
// description of a route. The server, the typed client and the OpenAPI document derive from it.
//
// A Server authenticates and authorizes requests, and passes them to handlers. Each subject has a Handler in the file
// of its name, with its own dependencies and its own list of routes. Routes that act on machines, files or other
// controllers are declared here, and the controller's services are their handlers.
//
// Only what concerns HTTP belongs here: endpoints, permissions, limits and messages. A handler gathers facts and calls
// the package of its subject, which has the rules. Below it, dashboard serves the web page and session logs browsers
// in.
package api
