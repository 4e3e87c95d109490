// Package api is the HTTP and JSON interface of a controller. One table of routes defines the types, roles and descriptions from
// which the server, the typed client and the OpenAPI document derive. The package answers what needs only the replicated state;
// the controller registers handlers for the rest (see Handle and Server.CheckRoutes).
//
// Only what concerns HTTP belongs here: endpoints, permissions, limits and messages. A handler gathers facts and calls
// the package of its subject, which has the rules. Below it, dashboard serves the web page and session logs browsers
// in.
package api
